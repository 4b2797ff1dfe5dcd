//! `celeriac_wait_for_unknown`: a task waits for a worker that knows it.

use std::collections::BTreeSet;

use celeriac_testkit::{Process, Signal, eventually};

use crate::project::{DEADLINE, Program, Project, redis_cli, start, stop};

const APP: &str = include_str!("apps/unknown_tasks.py");
const WAITS: &str = "Tasks of type 'new' are not registered here";

fn on_both_brokers(test: impl Fn(Project)) {
    [Project::on_rabbitmq, Project::on_redis].into_iter().for_each(|on| test(on(APP)));
}

fn worker(project: &Project, version: &str, name: &str) -> Process {
    let line = format!("worker -l info -c 1 -n {name}@h --without-mingle --without-gossip");
    start(project.line(Program::Celeriac, &line).env("VERSION", version), " ready.")
}

fn distinct(project: &Project, name: &str) -> usize {
    BTreeSet::from_iter(project.notes(name)).len()
}

#[test]
fn after_its_wait_it_fails_and_the_error_names_the_setting() {
    on_both_brokers(|project| {
        let project = project.with("SETTINGS", r#"{"celeriac_wait_for_unknown": 3}"#);
        let old = worker(&project, "old", "old");
        let ended = project.in_app(
            "import time
begun = time.monotonic()
print(type(call_new(1).delay().get(100, propagate=False)).__name__, time.monotonic() - begun > 2.9)",
        );
        assert_eq!(ended, "NotRegistered True");
        old.wait_for_line("With celeriac_wait_for_unknown", DEADLINE);
        assert_eq!(old.log().matches("Received unregistered task").count(), 1, "{}", old.log());
    });
}

#[test]
fn neither_its_wait_nor_restarts_use_up_a_delivery_limit() {
    let queue = "from kombu import Queue
app.conf.task_queues = [Queue('celery', queue_arguments={'x-queue-type': 'quorum', 'x-delivery-limit': 1})]
app.conf.broker_transport_options = {'confirm_publish': True}";
    let project = Project::on_rabbitmq(&format!("{APP}{queue}"));
    project.send("for number in range(10): call_new(number).delay()");
    for round in 1..=3 {
        let old = worker(&project, "old", "old");
        project.send("old.delay(0)");
        project.wait_for_notes("old", round);
        stop(&old);
    }
    let _new = worker(&project, "new", "new");
    project.wait_for_notes("new", 10);
    assert_eq!(distinct(&project, "new"), 10);
}

#[test]
fn two_tasks_that_circle_do_not_keep_each_other_from_their_workers() {
    let project = Project::on_rabbitmq(APP);
    let [old, _new] = ["old", "new"].map(|version| worker(&project, version, version));
    // The broker's turns begin with the first consumer.
    project.send("import time; call_new(1).delay(); time.sleep(0.3); app.send_task('unknown to all')");
    old.wait_for_line(WAITS, DEADLINE);
    project.wait_for_notes("new", 1);
}

#[test]
fn tasks_beyond_the_limit_of_countdowns_hold_up_no_other() {
    on_both_brokers(|project| {
        let project = project.with("SETTINGS", r#"{"worker_eta_task_limit": 10}"#);
        project.send("for number in range(1000): call_new(number).delay()\nold.delay('behind')");
        let _old = worker(&project, "old", "old");
        project.wait_for_notes("old", 1);
    });
}

#[test]
fn a_copy_pushes_no_task_out_of_a_full_queue() {
    let queue = "from kombu import Queue
import time
app.conf.task_queues = [Queue('celery', queue_arguments={'x-max-length': 5})]
app.conf.broker_transport_options = {'confirm_publish': True}
@app.task
def blocking():
    note('blocking')
    while not os.path.exists('blocking'): time.sleep(0.01)";
    let project = Project::on_rabbitmq(&format!("{APP}{queue}"))
        .with("SETTINGS", r#"{"worker_prefetch_multiplier": 1}"#);
    project.send("call_new(1).delay(); blocking.delay(); [old.delay(number) for number in range(3)]");
    let old = worker(&project, "old", "old");
    project.wait_for_notes("blocking", 1);
    project.send("old.delay(3); old.delay(4)");
    old.wait_for_line("could drop another task", DEADLINE);
    project.release("blocking");
    project.wait_for_notes("old", 5);
}

#[test]
fn a_task_that_has_begun_on_a_new_worker_stays_redelivered() {
    let project = Project::on_rabbitmq(APP);
    project.send(
        "call_new('begun').delay()
with app.connection() as used:
    while not used.default_channel.basic_get('celery'): pass",
    );
    let old = worker(&project, "old", "old");
    old.wait_for_line(WAITS, DEADLINE);
    stop(&old);
    let _new = worker(&project, "new", "new");
    assert_eq!(project.wait_for_notes("redelivered", 1), ["True"]);
}

#[test]
fn it_fails_after_its_wait_although_the_broker_refuses_its_copies() {
    let project = Project::on_rabbitmq(APP).with("SETTINGS", r#"{"celeriac_wait_for_unknown": 3}"#);
    let restricted = project.vhost().user(".*", "^celer", ".*");
    let mut command = project.line(Program::Celeriac, "worker -l info -c 1 --without-mingle");
    let old = start(command.env("CELERY_BROKER_URL", restricted), " ready.");
    let ended = project.in_app("print(type(call_new(1).delay().get(100, propagate=False)).__name__)");
    assert_eq!(ended, "NotRegistered");
    assert_eq!(old.log().matches("Cannot return an unregistered task").count(), 1, "{}", old.log());
}

#[test]
fn a_task_that_nobody_knows_causes_no_busy_loop() {
    let project = Project::on_redis(APP).with("SETTINGS", r#"{"celeriac_wait_for_unknown": 6}"#);
    let _old = worker(&project, "old", "old");
    let watching = start(project.any_command("redis-cli").args(["-u", &project.broker, "monitor"]), "OK");
    project.in_app("call_new('circling').delay().get(100, propagate=False)");
    let is_copy = |line: &&str| {
        line.contains("LPUSH") && line.contains("celeriac_unknown_since") && line.contains("circling")
    };
    let copies = watching.stdout().lines().filter(is_copy).count();
    assert!((1..=25).contains(&copies), "{copies}");
    assert_eq!(redis_cli(&project.broker, &["LLEN", "celery"]), "0");
}

#[test]
fn on_sqlite_it_waits_for_a_worker_in_another_language() {
    let project = Project::on_sqlite("").with("CELERIAC_WAIT_FOR_UNKNOWN", "300");
    project.dir.write("proj.py", APP);
    let rust = project.worker(Program::Hello, &["-c", "1"]);
    project.run(Program::Hello, &["call", "new", "-a", "[1]"]);
    rust.wait_for_line(WAITS, DEADLINE);
    let mut command = project.line(Program::Celeriac, "worker -l info -c 1 -n new@h");
    command.env("VERSION", "new").env_remove("CELERY_RESULT_BACKEND");
    let _new = start(command.env("CELERY_BROKER_URL", format!("sqla+{}", project.broker)), " ready.");
    project.wait_for_notes("new", 1);
}

#[test]
fn a_deploy_that_adds_a_task_loses_nothing_under_load_and_with_a_kill() {
    on_both_brokers(|project| {
        let project = project.with("CELERIAC_EARLY_RETURN", "true");
        let [killed, stopped] = ["killed", "stopped"].map(|name| worker(&project, "old", name));
        let script = "from proj import *
import time
for number in range(300):
    (call_new(number) | old.s()).delay()
    old.delay(f'plain {number}')
    time.sleep(0.02)
with app.producer_or_acquire() as used: used.connection.close()";
        let load = Process::start(project.any_command("python").args(["-c", script]));
        [&killed, &stopped].into_iter().for_each(|old| _ = old.wait_for_line(WAITS, DEADLINE));
        project.wait_for_notes("old", 60);
        killed.signal_group(Signal::KILL);
        let _first = worker(&project, "new", "first");
        stop(&stopped);
        let _second = worker(&project, "new", "second");
        assert!(load.wait(DEADLINE).success(), "{}", load.log());
        eventually(DEADLINE, "all tasks", || (distinct(&project, "old") == 600).then_some(()));
        // The kill may repeat the copies that were on their way.
        assert!(distinct(&project, "new") == 300 && project.notes("new").len() <= 308);
    });
}

mod ci {
    use super::*;

    #[test]
    fn it_holds_up_no_other_task_and_arrives_intact_with_its_workflow() {
        on_both_brokers(|project| {
            let old = worker(&project, "old", "old");
            project.send(
                "from datetime import datetime, timedelta, timezone
times = {'eta': datetime.now(timezone.utc) + timedelta(seconds=3), 'expires': datetime.now(timezone.utc) + timedelta(days=1)}
note('sent', *(time.isoformat() for time in times.values()))
for number in range(20): (call_new(number, **times) | old.s()).delay()
old.delay('behind')",
            );
            assert_eq!(project.wait_for_notes("old", 1), ["behind"]);
            let _new = worker(&project, "new", "new");
            project.wait_for_notes("old", 21);
            let expected = |id| format!("{id} {}", project.notes("sent")[0]);
            assert_eq!(BTreeSet::from_iter(project.notes("new")), (0..20).map(expected).collect());
            assert_eq!((project.notes("new").len(), distinct(&project, "old")), (20, 21));
            assert_eq!(old.log().matches(WAITS).count(), 1, "{}", old.log());
            assert!(!old.log().contains("ERROR"), "{}", old.log());
        });
    }
}
