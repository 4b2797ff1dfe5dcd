//! The consumer of a quorum queue is never replaced, because the crash of its node would strand its deliveries.

use std::time::Duration;

use celeriac_testkit::RabbitMqCluster;

use super::{APP, assert_count_after_loss, behind_proxy, places, wait_until_received, worker, worker_at};
use crate::prefetching::QUORUM;
use crate::project::{DEADLINE, Program, Project, stop};

/// With a direct exchange, countdowns wait in the worker.
fn without_delayed_delivery() -> Project {
    Project::on_rabbitmq(APP)
        .with("SETTINGS", format!(r#"{{{QUORUM}, "task_default_exchange_type": "direct"}}"#))
}

/// Declares a quorum queue behind the app's back, and sends to it by `send`.
fn with_queue(project: &Project, queue: &str, script: &str) {
    project.send(&format!(
        "from kombu import Queue
app.conf.broker_transport_options = {{'confirm_publish': True}}
with app.connection() as used:
    Queue({queue:?}, queue_arguments={{'x-queue-type': 'quorum'}})(used).declare()
def send(task, value, **options):
    task.apply_async([value], queue=Queue({queue:?}, no_declare=True), ignore_result=True, **options)
{script}"
    ));
}

#[test]
fn the_crash_of_a_node_strands_no_task() {
    let cluster = RabbitMqCluster::start(3, "");
    let [leader, own, _] = cluster.nodes() else { panic!("three nodes") };
    let deployments = [("standard", [111, 112]), ("adaptive", [115, 120])].map(|(mode, received)| {
        let mut project = Project::on_redis(APP).with("CELERIAC_DELIVERY", mode);
        project.broker = leader.url();
        let calls = "for number in range(100): send(quick, number)
for number in range(10): send(quick, number, countdown=3000)
for number in range(12): send(long, number)";
        with_queue(&project, mode, calls);
        let holder =
            worker_at(&project, &own.url(), Program::Celeriac, mode, &format!("-c 1 -Q first-{mode}"));
        let options = format!("destination=['{mode}@h'], reply=True, timeout=100");
        project.in_app(&format!("app.control.add_consumer('{mode}', {options})"));
        wait_until_received(&holder, received[0]);
        project.in_app(&format!("app.control.pool_grow(1, {options})"));
        wait_until_received(&holder, received[1]);
        (mode, project, holder)
    });
    own.kill();
    for (mode, project, _holder) in &deployments {
        let heir = worker(project, Program::Celeriac, &format!("next-{mode}"), &format!("-c 1 -Q {mode}"));
        project.release("long");
        project.wait_for_notes("long", 12);
        wait_until_received(&heir, 20);
    }
}

#[test]
fn a_quorum_queue_that_the_worker_may_not_declare_is_consumed() {
    let queues = "[Queue('theirs', no_declare=True)]";
    let project =
        Project::on_rabbitmq(&format!("{APP}\nfrom kombu import Queue\napp.conf.task_queues = {queues}"));
    with_queue(&project, "theirs", "send(quick, 0)");
    let consumer = worker(&project, Program::Celeriac, "consumer", "-c 1");
    project.wait_for_notes("quick", 1);
    stop(&consumer);
}

#[test]
fn countdowns_that_can_expire_keep_their_places_as_with_celery() {
    for program in [Program::Celery, Program::Celeriac] {
        let project = without_delayed_delivery();
        let holder = worker(&project, program, "holder", "-c 1");
        project.send("for number in range(20): quick.apply_async([number], countdown=3000, expires=3010)");
        wait_until_received(&holder, 4);
        assert_eq!(places(&project, "celery"), "0 4 16");
    }
}

#[test]
fn a_busy_worker_leaves_the_place_of_a_countdown_empty_as_with_celery() {
    for program in [Program::Celery, Program::Celeriac] {
        let project = without_delayed_delivery();
        let busy = worker(&project, program, "busy", "-c 1");
        project.send("long.delay('a')");
        project.wait_for_notes("long", 1);
        project.send("for number in range(10): quick.apply_async([0], countdown=None if number else 3000)");
        wait_until_received(&busy, 5);
        assert_eq!(places(&project, "celery"), "3 1 6");
    }
}

#[test]
fn the_count_after_a_lost_connection_is_as_with_celery() {
    for program in [Program::Celery, Program::Celeriac] {
        let project = without_delayed_delivery();
        let (broker, network) = behind_proxy(&project.broker, Duration::ZERO);
        let busy = worker_at(&project, &broker, program, "busy", "-c 2");
        project.send("long.delay('a'); long.delay('b')");
        project.wait_for_notes("long", 2);
        assert_eq!(places(&project, "celery"), "0 0 0");
        network.cut();
        busy.wait_for_line("Connection to broker lost", DEADLINE);
        assert_count_after_loss(&project, &busy, false);
    }
}

#[test]
fn countdowns_outlast_more_restarts_than_their_delivery_limit() {
    let queue = r#"{"celery": {"queue_arguments": {"x-queue-type": "quorum", "x-delivery-limit": 1}}}"#;
    let settings = format!(
        r#"{{"task_queues": {queue}, "task_default_exchange_type": "direct", "broker_transport_options": {{"confirm_publish": true}}}}"#
    );
    let project = Project::on_rabbitmq(APP).with("SETTINGS", settings);
    project.send("for number in range(12): quick.apply_async([number], countdown=86400)");
    for _ in 0..3 {
        let holder = worker(&project, Program::Celeriac, "holder", "-c 1");
        wait_until_received(&holder, 12);
        stop(&holder);
    }
    let length =
        "with app.connection() as used: print(used.default_channel.queue_declare('celery', passive=True)[1])";
    celeriac_testkit::eventually(DEADLINE, "each once", || (project.in_app(length) == "12").then_some(()));
}

mod ci {
    use super::*;

    #[test]
    fn countdowns_that_fill_the_consumer_leave_no_slot_idle() {
        let project = without_delayed_delivery();
        let busy = worker(&project, Program::Celeriac, "busy", "-c 1");
        project.send(
            "for number in range(30): long.apply_async([number], countdown=3600 if number < 20 else None)",
        );
        project.wait_for_notes("long", 1);
        wait_until_received(&busy, 21);
        assert_eq!(places(&project, "celery"), "0 20 9");
        project.release("long");
        let expected: Vec<_> = (20..30).map(|number| format!("{number} busy@h False")).collect();
        assert_eq!(project.wait_for_notes("long", 10), expected);
        stop(&busy);
    }
}
