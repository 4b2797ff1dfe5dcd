//! Requests to the main process.

use celeriac_protocol::{Map, Value};
use celeriac_python::host::{About, Action, HostError, Lost, MainProcess};
use futures_util::FutureExt;
use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinSet;

use super::{Host, Task, soon};

fn map<const N: usize>(entries: [(&'static str, Value); N]) -> Map {
    entries.into_iter().collect()
}

async fn settle(main: &MainProcess, task: &Task, why: Lost<'_>) -> Vec<Action> {
    soon(main.lost(&task.call(), why, false)).await.unwrap()
}

fn named(actions: &[Action]) -> Vec<&str> {
    actions.iter().map(name).collect()
}

fn name(action: &Action) -> &str {
    match action {
        Action::Event { kind, fields } => {
            assert_eq!(fields.get("uuid"), Some(&"the-id".into()));
            kind
        }
        Action::Ack => "ack",
        Action::Reject { requeue: true } => "requeue",
        Action::Reject { requeue: false } => "reject",
    }
}

#[tokio::test]
async fn unfinished_tasks_are_settled_as_by_celery() {
    let host = Host::start("basic", &[]).await;
    let main = host.main().clone();
    let of = |name: &str| Task::new("the-id", name, "[]");
    let (late, careful) = (of("basic.late"), of("basic.careful"));
    let limit = Value::Float(2.5);
    let lost = Lost::Lost("signal 9");
    assert_eq!(named(&settle(&main, &careful, lost).await), ["requeue", "task-rejected"]);
    assert_eq!(named(&settle(&main, &late, lost).await), ["ack", "task-failed"]);
    assert_eq!(named(&settle(&main, &late, Lost::Timeout(&limit)).await), ["ack", "task-failed"]);
    let internal = Lost::Internal { exception: "TypeError('a')", traceback: "Traceback: here" };
    assert_eq!(named(&settle(&main, &late, internal).await), ["ack", "task-failed"]);
    let revoked = Lost::Revoked { reason: "terminated", terminated: true, signum: Some(15), expired: false };
    assert_eq!(named(&settle(&main, &late, revoked).await), ["task-revoked", "ack"]);
    assert_eq!(named(&settle(&main, &late, Lost::Retry).await), ["task-cancelled"]);
    assert_eq!(named(&settle(&main, &of("no.such"), Lost::Unregistered).await), ["reject", "task-failed"]);
    let stored = host.note("results/celery-task-meta-the-id");
    assert!(stored.contains("NotRegistered"), "{stored}");
}

#[tokio::test]
async fn concurrent_requests_get_their_own_answers() {
    let host = Host::start("signals", &[]).await;
    let main = host.main().clone();
    let mut asked = JoinSet::new();
    for n in 0_i64..600 {
        let main = main.clone();
        asked.spawn(async move { (n, main.control("twice", &map([("n", n.into())])).await.unwrap()) });
    }
    while let Some(answer) = soon(asked.join_next()).await {
        let (n, reply) = answer.unwrap();
        assert_eq!(reply.as_map().unwrap().get("ok"), Some(&Value::Int(2 * n)));
    }
    let broken = soon(main.control("broken", &Map::new())).await;
    assert!(matches!(&broken, Err(HostError::Refused(text)) if text == "ValueError('broken')"), "{broken:?}");
}

#[tokio::test]
async fn signals_and_records_reach_the_app() {
    let host = Host::start("signals", &[]).await;
    let main = host.main().clone();
    let task = Task::new("the-id", "signals.noop", "[]");
    main.signal("worker_ready", &Map::new(), None).await.unwrap();
    main.signal("task_received", &Map::new(), Some(About::Task(&task.call()))).await.unwrap();
    let unknown = map([("exc", Value::Null), ("name", "gone".into()), ("id", "1".into())]);
    main.signal("task_unknown", &unknown, Some(About::Message(&task.call()))).await.unwrap();
    main.log(30, "celery.worker", "from the parent", &Map::new(), 1.5e9).await.unwrap();
    soon(main.control("twice", &Map::new())).await.unwrap(); // it does one after the other
    assert!(host.note("worker_ready").contains("Consumer"));
    assert!(host.note("task_received").contains("<Request: signals.noop[the-id]"));
    assert!(host.note("task_unknown").contains("'name': \"'gone'\""));
    assert!(host.note("log").contains("WARNING/MainProcess] from the parent"));
}

#[tokio::test]
async fn a_killed_main_process_leaves_no_request_pending() {
    let host = Host::start("basic", &[]).await;
    let main = host.main().clone();
    let pid = Pid::from_raw(main.pid().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    let task = Task::new("the-id", "basic.late", "[]");
    let mut asked = JoinSet::new();
    for _ in 0..2 {
        let main = main.clone();
        asked.spawn(async move { main.control("ping", &Map::new()).await });
    }
    let mut taken = 0;
    let (none, call) = (Map::new(), task.call());
    let signal = || main.signal("worker_ready", &none, Some(About::Task(&call)));
    while signal().now_or_never().is_some() {
        taken += 1;
        tokio::task::yield_now().await;
        assert!(taken < 100_000, "what waits for it is bounded");
    }
    kill_process(pid, Signal::KILL).unwrap();
    while let Some(answer) = soon(asked.join_next()).await {
        assert!(matches!(answer.unwrap(), Err(HostError::Gone)));
    }
    soon(main.ended()).await;
    assert!(matches!(soon(main.control("ping", &Map::new())).await, Err(HostError::Gone)));
}
