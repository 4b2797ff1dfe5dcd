//! No lock outlives its task, and no task is lost.

use celeriac_testkit::{Redis, Signal, eventually};

use super::{APP, URL, on_each, on_rabbitmq, on_redis};
use crate::project::{DEADLINE, Project, end, redis_cli, stop};

#[test]
fn the_permits_and_the_late_task_of_a_killed_worker_go_to_another() {
    on_each(|project| {
        let first = project.limited_worker("first", "3");
        project.in_app(
            "late.delay('a0', waits=True)\nsync.delay('b0', 'b', waits=True)\nonce.delay('u0', waits=True)",
        );
        project.started(3);
        let second = project.limited_worker("second", "3");
        project.in_app("sync.delay('a1')\nsync.delay('b1', 'b')");
        project.wait_for_store(3, 2);
        first.kill();
        project.release("a0");
        project.wait_for_store(0, 0);
        assert_eq!(project.in_app("print(outcome(once.delay('u1')))"), "'u1'");
        let mut ended = project.notes("ended");
        assert!(
            ended.iter().position(|one| one == "a0") < ended.iter().position(|one| one == "a1"),
            "{ended:?}"
        );
        ended.sort();
        assert_eq!(ended, ["a0", "a1", "b1", "u1"]);
        stop(&second);
    });
}

#[test]
fn each_end_of_a_task_frees_its_permit() {
    let dead_letters = "
from kombu import Queue
app.conf.task_queues = [Queue('celery', queue_arguments={'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'dead'})]";
    let project = on_rabbitmq().with("TIME", "5");
    project.dir.write("proj.py", format!("{APP}{dead_letters}"));
    let worker = project.limited_worker("only", "2");
    project.send(
        "
app.connection().default_channel.queue_declare('dead', durable=True, auto_delete=False)
for how in ('fail', 'crash', 'hang', 'reject'): ending.delay(how)
sync.apply_async(['terminated'], {'waits': True}, task_id='terminated')
sync.delay('last')",
    );
    project.started(5);
    project.in_app("app.control.revoke('terminated', terminate=True)");
    assert_eq!(project.started(6), "fail crash hang reject terminated last");
    eventually(DEADLINE, "the dead letter", || (project.vhost().queue("dead")?.depth == 1).then_some(()));
    project.wait_for_store(0, 0);
    stop(&worker);
}

#[test]
fn a_terminated_task_keeps_its_permit_while_its_code_runs() {
    let project = on_redis();
    let worker = project.limited_worker("only", "3");
    project.in_app("stubborn.apply_async(['stubborn'], task_id='stubborn')\nsync.delay('next')");
    project.started(1);
    let revoke =
        "app.control.revoke('stubborn', terminate=True)\nprint(outcome(app.AsyncResult('stubborn')))";
    assert!(project.in_app(revoke).starts_with("TaskRevokedError"));
    project.in_app("sync.delay('beside', 'b').get(timeout=100)");
    assert_eq!(project.started(2), "stubborn beside");
    project.release("stubborn");
    project.started(3);
    stop(&worker);
}

#[test]
fn a_cold_shutdown_returns_the_task_to_the_head_of_its_key() {
    let project = on_redis();
    let first = project.limited_worker("first", "2");
    project.in_app("late.delay('a0', waits=True)\nlate.delay('a1')");
    project.started(1);
    project.wait_for_store(1, 1);
    end(&first, &[Signal::QUIT]);
    let keys = project.keys("");
    assert_eq!(
        (&keys["running"], &keys["waiting"], &keys["workers"]),
        (&0.into(), &2.into(), &serde_json::json!([]))
    );
    project.release("a0");
    let second = project.limited_worker("second", "2");
    assert_eq!(project.started(3), "a0 a0 a1");
    stop(&second);
}

#[test]
fn limited_tasks_wait_while_the_store_is_down_and_others_run() {
    std::thread::scope(|scope| {
        for on_broker in [Project::on_rabbitmq, Project::on_redis] {
            scope.spawn(move || {
                let store = Redis::start_without_fsync();
                let project = on_broker(APP).with(URL, store.url(0));
                let worker = project.limited_worker("only", "2");
                project.in_app("sync.delay('holder', waits=True)");
                project.started(1);
                store.kill();
                project.send("for n in range(200): sync.delay(n)\nplain.delay('p')");
                assert_eq!(project.started(2), "holder p");
                worker.wait_for_line("Cannot use the limit store", DEADLINE);
                store.restart();
                project.wait_for_store(1, 200);
                project.release("holder");
                let numbers: Vec<_> = (0..200).map(|number| number.to_string()).collect();
                assert_eq!(project.wait_for_notes("started", 202)[2..], numbers);
                stop(&worker);
            });
        }
    });
}

#[test]
fn a_lost_broker_takes_no_permit_away() {
    let project = on_rabbitmq();
    let worker = project.limited_worker("only", "3");
    project.in_app("late.delay('a0', waits=True)\nlate.delay('a1')");
    project.started(1);
    project.wait_for_store(1, 1);
    eventually(DEADLINE, "a connection", || (project.vhost().close_all_connections() > 0).then_some(()));
    project.in_app("plain.delay('p')");
    assert_eq!(project.started(2), "a0 p");
    project.release("a0");
    assert_eq!(project.started(3), "a0 p a1");
    project.wait_for_store(0, 0);
    stop(&worker);
}

#[test]
fn waiting_tasks_follow_a_deploy_that_raises_or_removes_their_limit() {
    let project = on_rabbitmq();
    let old = project.limited_worker("old", "2");
    project.send("for n in range(6): sync.delay(str(n), waits=True)");
    project.wait_for_store(1, 5);
    project.started(1);
    // Without its acknowledgement, the running task would wait again.
    let in_store = |words: &[&str]| redis_cli(&project.variables[URL], words);
    let entry = format!(
        "celeriac.limits.entry:{}",
        in_store(&["HVALS", "celeriac.limits.holders:concurrency:crm:a"])
    );
    let has = |field| in_store(&["HEXISTS", &entry, field]) == "1";
    eventually(DEADLINE, "the acknowledgement", || (has("task_id") && !has("message")).then_some(()));
    old.kill();
    let project = project.with("LIMIT", "2");
    let raised = project.limited_worker("raised", "4");
    project.wait_for_store(2, 3);
    project.started(3);
    let project = project.with("LIMIT", "0");
    let unlimited = project.limited_worker("unlimited", "4");
    raised.signal(Signal::QUIT);
    project.wait_for_store(3, 0);
    (0..6).for_each(|number| project.release(&number.to_string()));
    stop(&unlimited);
}

#[test]
fn a_message_that_comes_again_does_not_repeat_the_task_that_the_store_has_given_out() {
    let project = on_redis();
    let client = "import redis\nbroker = redis.from_url(app.conf.broker_url)";
    project.in_app(&format!("{client}\nsync.delay('first')\nbroker.set('copy', broker.lindex('celery', 0))"));
    let worker = project.limited_worker("only", "1");
    project.wait_for_notes("ended", 1);
    project.in_app(&format!(
        "{client}
message = json.loads(broker.get('copy'))
message['headers']['redelivered'] = message['properties']['delivery_info']['redelivered'] = True
twin = json.loads(broker.get('copy'))
for other in message, twin: other['properties']['delivery_tag'] = str(uuid.uuid4())
for again in json.dumps(message), broker.get('copy'):  # after a kill, and after a rollback
    broker.lpush('celery', again)
    outcome(sync.delay('next'))
broker.lpush('celery', json.dumps(twin))"
    ));
    assert_eq!(project.started(4), "first next next first", "an equal call that is sent anew runs");
    stop(&worker);
}

#[test]
fn a_late_task_runs_again_only_if_the_broker_forgets_what_it_has_sent() {
    let broker = Redis::start_with(&["--appendonly", "no"]);
    let project = Project::at(APP, broker.url(0), broker.url(1)).with(URL, "sqlite:limits.db");
    let worker = project.limited_worker("only", "2");
    project.in_app(
        "late.delay('kept')\n(late.si('step', waits=True) | plain.si('next').set(queue='other')).delay()",
    );
    let stamped = |count| {
        let stamp = || broker.cli(&["GET", broker.cli(&["KEYS", "*stamp*"]).trim()]);
        eventually(DEADLINE, "the stamp", || (stamp().trim() == count).then_some(()));
    };
    project.started(2);
    stamped("1");
    broker.cli(&["SAVE"]);
    project.release("step");
    stamped("2");
    broker.kill();
    broker.restart();
    assert_eq!(project.started(3), "kept step step");
    eventually(DEADLINE, "the next step", || (broker.cli(&["LLEN", "other"]).trim() == "1").then_some(()));
    stop(&worker);
}
