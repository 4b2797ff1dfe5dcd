//! Tasks that are interrupted or lost.

use std::time::Duration;

use celeriac_broker::{Address, Event as Arrived, Prefetch, Subscription};
use celeriac_protocol::{Map, Value};
use celeriac_testkit::eventually;
use celeriac_worker::{Call, Shutdown};
use rustix::process::{Pid, Signal, kill_process};

use super::{Rig, TIMEOUT, gone};

fn limited(task: &str, args: Vec<Value>, soft: Option<u64>, hard: Option<u64>) -> Call {
    let mut call = Call::new(format!("app.{task}"), args);
    call.options.soft_time_limit = soft.map(Duration::from_secs);
    call.options.time_limit = hard.map(Duration::from_secs);
    call
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

#[tokio::test]
async fn only_the_running_task_of_a_killed_child_fails() {
    let mut rig = Rig::start(1).await;
    rig.send("busy", "busy", vec![60.into()]).await;
    let pid = rig.busy().await;
    rig.send("waits", "add", vec![1.into(), 1.into()]).await;
    signal(pid, Signal::KILL);
    let stored = rig.stored("busy", "FAILURE").await;
    assert!(stored.contains("WorkerLostError"), "{stored}");
    assert!(stored.contains("Worker exited prematurely: signal 9 (SIGKILL) Job: 1."), "{stored}");
    rig.monitor.event("busy", "task-failed").await;
    rig.stored("waits", "SUCCESS").await;
    rig.send("leave", "leave", Vec::new()).await;
    assert!(rig.stored("leave", "FAILURE").await.contains("exitcode 3"));
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn a_lost_late_acknowledged_task_comes_again_only_with_reject_on_worker_lost() {
    let rig = Rig::start(1).await;
    rig.send("careless", "careless", Vec::new()).await;
    assert!(rig.stored("careless", "FAILURE").await.contains("WorkerLostError"));
    rig.send("careful", "careful", Vec::new()).await;
    assert!(rig.stored("careful", "SUCCESS").await.contains("\"result\": \"done\""));
    rig.wait("all to be settled", || (rig.executor.load() == 0).then_some(())).await;
    assert_eq!((rig.len("celery").await, rig.len("dead").await), (0, 0));
    assert_eq!(rig.counters.started.value(), 3);
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn a_task_that_keeps_killing_its_process_is_dead_lettered() {
    let rig = Rig::start_with(1, |settings| settings.max_deliveries = Some(3)).await;
    let (session, mut dead) = rig.connection.open_session(Prefetch::Unlimited).await.unwrap();
    session.subscribe(&Subscription::new("dead")).await.unwrap();
    rig.send("fatal", "carefully_fatal", Vec::new()).await;
    for runs in ["xxx", "xxxxxx"] {
        let Some(Arrived::Delivery(mut delivery)) = dead.recv().await else { panic!("the session ended") };
        assert_eq!(rig.note("fatal").await, runs);
        assert!(rig.stored("fatal", "FAILURE").await.contains("WorkerLostError"));
        let reason = delivery.message.headers.get("celeriac_dead_letter_reason").unwrap().as_str().unwrap();
        assert!(
            reason.contains("delivery 3 of 3: Worker exited prematurely: signal 9 (SIGKILL)"),
            "{reason}"
        );
        // As RabbitMQ sets it. A message that is sent to its queue again has to run.
        delivery.message.headers.insert("x-death", Value::List(Vec::new()));
        rig.connection.publish(&Address::queue("celery"), delivery.message).await.unwrap();
    }
    rig.end(Shutdown::Cold).await;
}

#[tokio::test]
async fn a_revoke_terminates_a_running_task_and_discards_a_waiting_one() {
    let mut rig = Rig::start(1).await;
    rig.send("busy", "busy", vec![60.into()]).await;
    let pid = rig.busy().await;
    rig.send("waits", "add", vec![1.into(), 1.into()]).await;
    let ids = Value::List(vec!["busy".into(), "waits".into()]);
    let arguments = [("task_id", ids), ("terminate", true.into()), ("signal", "KILL".into())];
    rig.control("revoke", &arguments).await;
    let told = rig.monitor.event("busy", "task-revoked").await;
    assert_eq!((told.get("terminated"), told.get("signum")), (Some(&true.into()), Some(&9.into())));
    rig.stored("busy", "REVOKED").await;
    rig.stored("waits", "REVOKED").await;
    tokio::task::spawn_blocking(move || gone(pid)).await.unwrap();
    rig.send("next", "add", vec![1.into(), 1.into()]).await;
    rig.stored("next", "SUCCESS").await;
    rig.wait("all to be settled", || (rig.executor.load() == 0).then_some(())).await;
    assert_eq!(rig.counters.started.value(), 2);
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn a_task_terminated_by_usr1_reports_its_own_result() {
    let mut rig = Rig::start(1).await;
    for (task, args, state) in [("soft", Vec::new(), "SUCCESS"), ("busy", vec![60.into()], "FAILURE")] {
        rig.send(task, task, args).await;
        rig.busy().await;
        std::fs::remove_file(rig.dir.path().join("busy")).unwrap();
        let arguments = [("task_id", task.into()), ("terminate", true.into()), ("signal", "USR1".into())];
        rig.control("revoke", &arguments).await;
        let told = rig.monitor.event(task, "task-revoked").await;
        assert_eq!((told.get("terminated"), told.get("signum")), (Some(&true.into()), Some(&10.into())));
        rig.stored(task, state).await;
        rig.wait("it to be settled", || (rig.executor.load() == 0).then_some(())).await;
    }
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn a_revoke_finds_a_task_whose_start_the_pool_has_not_noticed() {
    let rig = Rig::start(1).await;
    rig.send("first", "busy", vec![0.into()]).await;
    let (child, main) = (rig.busy().await, i32::try_from(rig.main.pid()).unwrap());
    let (note, stamps) = (rig.dir.path().join("busy"), Map::from_iter([("batch", Value::from("b"))]));
    let by_stamp = ("revoke_by_stamped_headers", ("headers", Value::Map(stamps.clone())));
    for (id, (command, target)) in [("a", ("revoke", ("task_id", "a".into()))), ("b", by_stamp)] {
        rig.executor.idle().await;
        std::fs::remove_file(&note).unwrap();
        signal(child, Signal::STOP);
        let mut call = Call::new("app.busy", vec![60.into()]);
        call.options.headers = Map::from_iter([
            ("stamped_headers", Value::List(vec!["batch".into()])),
            ("stamps", stamps.clone().into()),
        ]);
        rig.call(id, call).await;
        rig.wait("the job to be sent", || (rig.executor.load() == 1).then_some(())).await;
        tokio::task::yield_now().await;
        // The worker shares this thread, so it gets the command before it checks the child again.
        signal(child, Signal::CONT);
        eventually(TIMEOUT, "the task to start", || note.exists().then_some(()));
        // Whatever the main process is asked to store comes after the task's own result.
        signal(main, Signal::STOP);
        rig.control(command, &[target, ("terminate", true.into()), ("signal", "USR1".into())]).await;
        rig.executor.idle().await;
        signal(main, Signal::CONT);
        rig.main.control("ping", &Map::default()).await.unwrap();
        let stored =
            std::fs::read_to_string(rig.dir.path().join(format!("results/celery-task-meta-{id}"))).unwrap();
        assert!(stored.contains("SoftTimeLimitExceeded"), "{command}: {stored}");
    }
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn a_revoke_may_use_signals_that_the_parent_uses() {
    let mut rig = Rig::start(1).await;
    for signal in ["TRAP", "USR2", "ALRM"] {
        rig.send(signal, "busy", vec![60.into()]).await;
        let pid = rig.busy().await;
        let arguments = [("task_id", signal.into()), ("terminate", true.into()), ("signal", signal.into())];
        rig.control("revoke", &arguments).await;
        rig.monitor.event(signal, "task-revoked").await;
        tokio::task::spawn_blocking(move || gone(pid)).await.unwrap();
        std::fs::remove_file(rig.dir.path().join("busy")).unwrap();
    }
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn a_task_that_damages_its_process_harms_no_other_task() {
    let rig = Rig::start(1).await;
    for (how, state, told) in [
        ("hangs", "FAILURE", "TimeLimitExceeded"),
        ("forks", "SUCCESS", "result"),
        ("closes", "SUCCESS", "result"),
        ("babbles", "FAILURE", "WorkerLostError"),
    ] {
        rig.call(how, limited("poison", vec![how.into()], None, (how == "hangs").then_some(1))).await;
        rig.send(&format!("after {how}"), "add", vec![1.into(), 1.into()]).await;
        let stored = rig.stored(how, state).await;
        assert!(stored.contains(told), "{stored}");
        rig.stored(&format!("after {how}"), "SUCCESS").await;
    }
    rig.wait("all to be settled", || (rig.executor.load() == 0).then_some(())).await;
    assert_eq!(rig.counters.started.value(), 8, "none ran twice");
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn an_expired_and_an_unknown_task_are_stored_by_python() {
    let mut rig = Rig::start(1).await;
    let mut call = Call::new("app.add", vec![1.into(), 1.into()]);
    call.options.expires = Some(celeriac_worker::Expires::At(chrono::Utc::now() - Duration::from_secs(9)));
    rig.call("late", call).await;
    rig.stored("late", "REVOKED").await;
    let told = rig.monitor.event("late", "task-revoked").await;
    assert_eq!((told.get("expired"), told.get("terminated")), (Some(&true.into()), Some(&false.into())));
    rig.send("unknown", "nobody", Vec::new()).await;
    assert!(rig.stored("unknown", "FAILURE").await.contains("NotRegistered"));
    rig.wait("its message to be rejected", || (rig.counters.unregistered.value() == 1).then_some(())).await;
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn a_cold_shutdown_cancels_running_tasks() {
    let rig = Rig::start(1).await;
    rig.send("busy", "busy", vec![60.into()]).await;
    let pid = rig.busy().await;
    let dir = rig.dir.clone();
    rig.end(Shutdown::Cold).await;
    gone(pid);
    let stored = std::fs::read_to_string(dir.path().join("results/celery-task-meta-busy")).unwrap();
    assert!(stored.contains("\"status\": \"RETRY\""), "{stored}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_soft_limit_raises_in_the_task_and_a_hard_one_kills_its_process() {
        let mut rig = Rig::start(1).await;
        rig.call("soft", limited("soft", Vec::new(), Some(1), None)).await;
        assert!(rig.stored("soft", "SUCCESS").await.contains("\"result\": \"soft\""));
        let pid = rig.busy().await;
        std::fs::remove_file(rig.dir.path().join("busy")).unwrap();
        rig.call("hard", limited("busy", vec![60.into()], None, Some(1))).await;
        assert_eq!(rig.busy().await, pid, "a soft limit spares the child");
        assert!(rig.stored("hard", "FAILURE").await.contains("TimeLimitExceeded"));
        let told = rig.monitor.event("hard", "task-failed").await;
        assert!(
            told.get("traceback")
                .and_then(Value::as_str)
                .is_some_and(|text| text.contains("TimeLimitExceeded"))
        );
        tokio::task::spawn_blocking(move || gone(pid)).await.unwrap();
        rig.send("next", "add", vec![1.into(), 1.into()]).await;
        rig.stored("next", "SUCCESS").await;
        assert_eq!(rig.counters.failed.value(), 1);
        rig.end(Shutdown::Warm).await;
    }
}
