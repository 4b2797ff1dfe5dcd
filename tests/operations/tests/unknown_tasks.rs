//! `celeriac_wait_for_unknown`: a task waits for a worker that knows it.

use std::collections::BTreeSet;

use celeriac_testkit::{Process, Signal, eventually};

use crate::project::{DEADLINE, Program, Project, redis_cli, start, stop};

const APP: &str = include_str!("apps/unknown_tasks.py");
const WAITS: &str = "Tasks of type 'new' are not registered here";
const FAIL: &str = "print(type(app.send_task('new', [1]).get(100, propagate=False)).__name__)";

fn on_servers(test: impl Fn(Project)) {
    [Project::on_rabbitmq, Project::on_redis, Project::on_postgres].into_iter().for_each(|on| test(on(APP)));
}

fn worker(project: &Project, version: &str, name: &str) -> Process {
    let line = format!("worker -l info -c 1 -n {name}@h --without-mingle --without-gossip");
    start(project.line(Program::Celeriac, &line).env("VERSION", version), " ready.")
}

fn distinct(project: &Project, name: &str) -> usize {
    BTreeSet::from_iter(project.notes(name)).len()
}

#[test]
fn after_its_wait_it_fails() {
    on_servers(|project| {
        let project = project.with("SETTINGS", r#"{"celeriac_wait_for_unknown": 3}"#);
        let old = worker(&project, "old", "old");
        let ended = project.in_app(
            "import time
begun = time.monotonic()
print(type(app.send_task('new', [1]).get(100, propagate=False)).__name__, time.monotonic() - begun > 2.9)",
        );
        assert_eq!(ended, "NotRegistered True");
        old.wait_for_line("Received unregistered task", DEADLINE);
        assert_eq!(old.log().matches("Received unregistered task").count(), 1, "{}", old.log());
    });
}

#[test]
fn under_the_delivery_of_celery_it_fails_at_once_and_is_not_kept() {
    let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "celery");
    let old = worker(&project, "old", "old");
    assert_eq!(project.in_app(FAIL), "NotRegistered");
    stop(&old);
    assert!(!old.log().contains(WAITS) && redis_cli(&project.broker, &["LLEN", "celeriac.failed"]) == "0");
}

#[test]
fn it_is_kept_before_a_delivery_limit_drops_it() {
    let queue = "from kombu import Queue
app.conf.task_queues = [Queue('celery', queue_arguments={'x-queue-type': 'quorum', 'x-delivery-limit': 2})]
app.conf.broker_transport_options = {'confirm_publish': True}";
    let project = Project::on_rabbitmq(&format!("{APP}{queue}"));
    project.send("call_new(1).delay()");
    for round in 1..=4 {
        let old = worker(&project, "old", "old");
        project.send("old.delay(0)");
        project.wait_for_notes("old", round);
        stop(&old);
    }
    // RabbitMQ 4.3 does not count the return at a shutdown.
    let _new = worker(&project, "new", "new");
    let is_kept = || project.run(Program::Celeriac, &["failed", "list"]).stdout.contains("NotRegistered");
    eventually(DEADLINE, "its end", || (is_kept() || project.notes("new").len() == 1).then_some(()));
}

#[test]
fn one_that_is_revoked_or_expires_meanwhile_ends_as_revoked() {
    on_servers(|project| {
        let old = worker(&project, "old", "old");
        project.send(
            "from datetime import datetime, timedelta, timezone
call_new('revoked').delay()
call_new('expired', headers={'expires': (datetime.now(timezone.utc) + timedelta(seconds=3)).isoformat()}).delay()",
        );
        old.wait_for_line(WAITS, DEADLINE);
        project.in_app("app.control.revoke('revoked', reply=True, limit=1, timeout=60)");
        let has_ended = |id| old.log().contains(&format!("Discarding revoked task: new[{id}]"));
        eventually(DEADLINE, "both ends", || (has_ended("revoked") && has_ended("expired")).then_some(()));
    });
}

#[test]
fn a_worker_of_celery_gets_it() {
    let project = Project::on_rabbitmq(APP);
    let old = worker(&project, "old", "old");
    project.send("call_new(1).delay()");
    old.wait_for_line(WAITS, DEADLINE);
    let _new = start(project.line(Program::Celery, "worker -l info -c 1").env("VERSION", "new"), " ready.");
    project.wait_for_notes("new", 1);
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
fn tasks_beyond_the_limit_of_countdowns_fail_and_hold_up_no_other() {
    on_servers(|project| {
        let project = project.with("SETTINGS", r#"{"worker_eta_task_limit": 10}"#);
        project.send("for number in range(100): call_new(number).delay()\nold.delay('behind')");
        let old = worker(&project, "old", "old");
        project.wait_for_notes("old", 1);
        let failed = || old.log().matches("Received unregistered task").count();
        eventually(DEADLINE, "the failures", || (failed() == 90).then_some(()));
    });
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
fn it_waits_and_fails_for_a_user_who_may_send_nothing() {
    let project = Project::on_rabbitmq(APP).with("SETTINGS", r#"{"celeriac_wait_for_unknown": 3}"#);
    let restricted = project.vhost().user(".*", "^celer", ".*");
    let mut command = project.line(Program::Celeriac, "worker -l info -c 1 --without-mingle");
    let old = start(command.env("CELERY_BROKER_URL", restricted), " ready.");
    assert_eq!(project.in_app(FAIL), "NotRegistered");
    old.wait_for_line("is not kept", DEADLINE);
    project.send("old.delay(0)");
    project.wait_for_notes("old", 1);
}

#[test]
fn the_next_worker_continues_its_wait() {
    let sqlite = |app| {
        let mut project = Project::on_redis(app);
        project.broker = format!("sqla+sqlite:///{}", project.dir.path().join("broker.db").display());
        project
    };
    for project in [Project::on_redis(APP), Project::on_postgres(APP), sqlite(APP)] {
        let first = worker(&project, "old", "first");
        project.send("call_new(1).delay()");
        first.wait_for_line(WAITS, DEADLINE);
        stop(&first);
        project.python("import time; time.sleep(3)");
        let project = project.with("CELERIAC_WAIT_FOR_UNKNOWN", "2");
        let second = worker(&project, "old", "second");
        second.wait_for_line("Received unregistered task", DEADLINE);
        assert!(!second.log().contains(WAITS), "{}", second.log());
    }
}

#[test]
fn on_sqlite_it_waits_for_a_worker_in_another_language() {
    let project = Project::on_sqlite("");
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
    on_servers(|project| {
        let project = project.with("CELERIAC_RESTART_LATE_TASKS", "true");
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
        assert_eq!((distinct(&project, "new"), project.notes("new").len()), (300, 300));
    });
}

#[test]
fn it_holds_up_no_other_task_and_arrives_intact_with_its_workflow() {
    on_servers(|project| {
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
