//! Some pools block Celery's consumer, which changes what it holds and when it acknowledges.

use celeriac_testkit::{Signal, eventually};

use super::{APP, places, wait_until_received, worker};
use crate::project::{DEADLINE, Program, Project, redis_cli, stop};

const LENGTH: &str = "print(app.connection().channel().queue_declare('celery', passive=True).message_count)";
/// Such an app runs in Celery's own pools.
const OWN_REQUEST: &str = "
from celery.worker.request import Request
class Own(Request):
    def on_accepted(self, *args, **kwargs):
        super().on_accepted(*args, **kwargs)
long.Request = Own";

#[test]
fn a_full_pool_leaves_further_tasks_in_redis() {
    for (options, classes, slots, waiting) in [
        ("-P gevent -c 3", "", 3, 1),
        ("-P gevent -c 3", OWN_REQUEST, 3, 1),
        ("-P eventlet -c 2", "", 2, 1),
        ("-P solo -c 1", "", 1, 0),
    ] {
        let project = Project::on_redis(&format!("{APP}{classes}"));
        project.send("for number in range(30): long.delay(number)");
        let busy = worker(&project, Program::Celeriac, "busy", options);
        project.wait_for_notes("long", slots);
        wait_until_received(&busy, slots + waiting);
        assert_eq!(places(&project, "celery"), format!("{waiting} 0 {}", 30 - slots - waiting), "{options}");
        project.release("long");
        project.wait_for_notes("long", 30);
    }
}

#[test]
fn an_early_task_of_the_pool_solo_outlasts_a_kill_as_with_celery() {
    for (program, classes) in
        [(Program::Celery, ""), (Program::Celeriac, ""), (Program::Celeriac, OWN_REQUEST)]
    {
        let project = Project::on_rabbitmq(&format!("{APP}{classes}"));
        let first = worker(&project, program, "first", "-P solo");
        project.send("long.delay('a')");
        project.wait_for_notes("long", 1);
        first.signal_group(Signal::KILL);
        project.release("long");
        let second = worker(&project, Program::Celeriac, "second", "-P solo");
        assert_eq!(project.wait_for_notes("long", 2), ["a first@h False", "a second@h True"]);
        stop(&second);
        assert_eq!(project.in_app(LENGTH), "0");
    }
}

#[test]
fn the_concurrency_counts_for_the_pool_solo_as_with_celery() {
    for program in [Program::Celery, Program::Celeriac] {
        let project = Project::on_rabbitmq(APP);
        project.send("for number in range(30): long.delay(number)");
        let _busy = worker(&project, program, "busy", "-P solo -c 3");
        project.wait_for_notes("long", 1);
        eventually(DEADLINE, "12 held messages", || (project.in_app(LENGTH) == "18").then_some(()));
        assert_eq!(project.notes("long").len(), 1);
    }
}

#[test]
fn no_outcome_returns_an_early_task_of_the_pool_solo_to_its_queue() {
    let raising = "
from celery.exceptions import Reject
app.conf.task_acks_on_failure_or_timeout = False
@app.task
def raising(number):
    note('raising', number)
    raise [Reject(requeue=True), KeyError()][number]";
    let project = Project::on_redis(&format!("{APP}{raising}"));
    let solo = worker(&project, Program::Celeriac, "solo", "-P solo");
    project.send(
        "raising.delay(0); raising.delay(1)\n\
         for id in 'terminated', 'cancelled': long.apply_async([id], task_id=id)",
    );
    project.wait_for_notes("long", 1);
    project.in_app("app.control.revoke('terminated', terminate=True)");
    project.wait_for_notes("long", 2);
    solo.signal(Signal::QUIT);
    solo.wait(DEADLINE);
    assert_eq!(project.notes("raising"), ["0", "1"]);
    assert_eq!(redis_cli(&project.broker, &["EXISTS", "celery", "unacked"]).trim(), "0", "{}", solo.log());
    assert_eq!(project.in_app("print(app.AsyncResult('cancelled').state)"), "FAILURE");
}

#[test]
fn a_soft_time_limit_above_the_hard_one_fires_as_with_celery() {
    let app = format!(
        "{APP}
@app.task(soft_time_limit=3)
def patient():
    while True:
        try:
            time.sleep(100)
        except Exception:
            pass"
    );
    let project = Project::on_redis(&app).with("SETTINGS", r#"{"task_time_limit": 1}"#);
    let worker = worker(&project, Program::Celeriac, "one", "-c 1");
    project.send("app.send_task('proj.patient')");
    // The kill follows at once, so the task may have no time to note its exception.
    worker.wait_for_line("Hard time limit (1s)", DEADLINE);
    let log = worker.log();
    assert!(log.split("Hard time limit").next().unwrap().contains("Soft time limit (3s)"), "{log}");
}

mod ci {
    use super::*;

    #[test]
    fn an_error_in_a_hook_does_not_end_a_worker_of_the_pool_solo() {
        let failing = "
@app.task(acks_late=True, on_failure=lambda *_: {}['key'])
def failing():
    raise ValueError";
        let project = Project::on_redis(&format!("{APP}{OWN_REQUEST}{failing}"));
        let solo = worker(&project, Program::Celeriac, "solo", "-P solo -c 1 --prefetch-multiplier 1");
        project.send("failing.delay(); quick.delay(0)");
        project.wait_for_notes("quick", 1);
        stop(&solo);
        assert!(solo.log().contains("KeyError"), "{}", solo.log());
    }
}
