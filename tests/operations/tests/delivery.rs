//! By default, a worker holds the messages that Celery's would.

mod countdowns;
mod installed;
mod pools;
mod prefetched;
mod quorum;

use std::time::Duration;

use celeriac_testkit::{Process, Proxy, Signal, eventually, rabbitmq_root};

use crate::project::{DEADLINE, Program, Project, behind_proxy, start, stop};

const APP: &str = include_str!("apps/noting.py");

fn worker(project: &Project, program: Program, name: &str, options: &str) -> Process {
    worker_at(project, &project.broker, program, name, options)
}

fn worker_at(project: &Project, broker: &str, program: Program, name: &str, options: &str) -> Process {
    let line = format!("worker -l info -n {name}@h --without-mingle --without-gossip {options}");
    start(project.line(program, &line).env("CELERY_BROKER_URL", broker), " ready.")
}

/// A worker with a network of its own.
fn distant_worker(project: &Project, options: &str) -> (Process, Proxy) {
    let (broker, network) = behind_proxy(&project.broker, Duration::ZERO);
    (worker_at(project, &broker, Program::Celeriac, "distant", options), network)
}

fn wait_until_received(worker: &Process, count: usize) {
    eventually(DEADLINE, "the tasks", || (worker.log().matches("] received").count() >= count).then_some(()));
}

/// The numbers of the reserved tasks, of the scheduled ones, and of the messages in these queues.
fn places(project: &Project, queues: &str) -> String {
    project.in_app(&format!(
        "asked = app.control.inspect(timeout=100, limit=1)
def length(channel, queue):
    return channel._size(queue) if hasattr(channel, '_size') else channel.queue_declare(queue, passive=True).message_count
held = [len(tasks) for answer in (asked.reserved(), asked.scheduled()) for tasks in answer.values()]
with app.connection() as used:
    print(*held, sum(length(used.default_channel, queue) for queue in {queues:?}.split(',')))"
    ))
}

/// Two tasks of a lost connection keep both slots of this worker. Celery 5.7 lowers only a count that RabbitMQ shares.
fn assert_count_after_loss(project: &Project, busy: &Process, is_shared: bool) {
    let reserved = if is_shared || !project.has_celery_5_7() { 4 } else { 8 };
    project.send("for number in range(20): quick.delay(number)");
    wait_until_received(busy, 2 + reserved);
    assert_eq!(places(project, "celery"), format!("{reserved} 0 {}", 20 - reserved));
    project.release("long");
    project.wait_for_notes("quick", 20);
}

fn on_both_brokers(test: impl Fn(&Project)) {
    [Project::on_rabbitmq, Project::on_redis].into_iter().for_each(|on| test(&on(APP)));
}

#[test]
fn several_queues_have_the_count_that_they_have_with_celery() {
    let held = [Program::Celery, Program::Celeriac].map(|program| {
        let project = Project::on_rabbitmq(APP);
        project.send("for name in 'abcde' * 10: long.apply_async([name], queue=name)");
        let busy = worker(&project, program, "busy", "-c 1 -Q a,b,c,d,e");
        project.wait_for_notes("long", 1);
        wait_until_received(&busy, 5);
        places(&project, "a,b,c,d,e")
    });
    assert_eq!(held[0], held[1]);
}

#[test]
fn busy_queues_take_equal_turns_among_empty_ones() {
    // One fetch reads at most four queues.
    for busy in ["ab", "abcde"] {
        let project = Project::on_redis(APP);
        project.send(&format!("for name in '{busy}' * 40: long.apply_async([name], queue=name)"));
        let options = "-c 1 --prefetch-multiplier 1 -Q a,b,c,d,e,f,g,h,i,j";
        let _worker = worker(&project, Program::Celeriac, "fair", options);
        project.release("long");
        let notes = project.wait_for_notes("long", 40 * busy.len());
        // The queues that are subscribed first have a head start.
        let turns = |name| notes[10..50].iter().filter(|note| note.starts_with(name)).count();
        assert!(busy.chars().all(|name| turns(name) == 40 / busy.len()), "{notes:?}");
    }
}

#[test]
fn inspect_lists_each_call_of_a_reused_id() {
    let project = Project::on_redis(APP);
    project.send("for name in 'abc': long.apply_async([name], task_id='same')");
    let busy = worker(&project, Program::Celeriac, "busy", "-c 1");
    project.wait_for_notes("long", 1);
    wait_until_received(&busy, 3);
    assert_eq!(places(&project, "celery"), "2 0 0");
}

#[test]
fn tasks_that_expire_or_are_revoked_behind_busy_slots_end_as_revoked() {
    on_both_brokers(|project| {
        let busy = worker(project, Program::Celeriac, "busy", "-c 1");
        project.send("long.delay('a')");
        project.wait_for_notes("long", 1);
        project.send("for id in 'abcd': quick.apply_async([0], task_id=id, expires=3 if id < 'c' else None)");
        wait_until_received(&busy, 5);
        project.in_app("app.control.revoke(['c', 'd'], reply=True, limit=1, timeout=100); time.sleep(3)");
        let _unaware = worker(project, Program::Celeriac, "unaware", "-c 1");
        project.release("long");
        eventually(DEADLINE, "their end", || {
            (busy.log().matches("Discarding revoked").count() == 4).then_some(())
        });
        stop(&busy);
        assert_eq!(project.in_app("print(*{app.AsyncResult(id).state for id in 'abcd'})"), "REVOKED");
        assert!(project.notes("quick").is_empty());
    });
}

#[test]
fn the_tasks_of_a_lost_connection_lower_the_count_as_with_celery() {
    on_both_brokers(|project| {
        let (busy, network) = distant_worker(project, "-c 2");
        project.send("long.delay('a'); long.delay('b')");
        project.wait_for_notes("long", 2);
        assert_eq!(places(project, "celery"), "0 0 0");
        network.cut();
        busy.wait_for_line("Connection to broker lost", DEADLINE);
        let is_shared = project.in_app("print(app.connection().qos_semantics_matches_spec)") == "False";
        assert_count_after_loss(project, &busy, is_shared);
    });
}

#[test]
fn no_task_starts_during_a_shutdown_that_waits_for_the_broker() {
    let project = Project::on_rabbitmq(APP).with("SETTINGS", r#"{"task_acks_late": true}"#);
    let (busy, network) = distant_worker(&project, "-c 1");
    project.send("long.delay('a'); long.delay('b')");
    project.wait_for_notes("long", 1);
    wait_until_received(&busy, 2);
    network.stall(true);
    busy.signal(Signal::TERM);
    busy.wait_for_line("Warm shutdown", DEADLINE);
    project.release("long");
    busy.wait_for_line("succeeded", DEADLINE);
    network.stall(false);
    busy.wait(DEADLINE);
    assert_eq!(project.notes("long"), ["a distant@h False"]);
}

#[test]
fn neither_short_tasks_nor_countdowns_change_the_count() {
    on_both_brokers(|project| {
        project.send(
            "for number in range(200): quick.delay(number)
long.delay(0)
for number in range(100): quick.apply_async([number], countdown=3600)
for number in range(1, 20): long.delay(number)",
        );
        let busy = worker(project, Program::Celeriac, "busy", "-c 1");
        project.wait_for_notes("long", 1);
        // RabbitMQ 4.3 limits each consumer, so countdowns fill the count of a busy worker, as with Celery.
        let has_own_count = project.broker.starts_with("amqp") && rabbitmq_root().is_some();
        let (received, held) = if has_own_count { (205, "0 4 115") } else { (305, "4 100 15") };
        wait_until_received(&busy, received);
        assert_eq!(places(project, "celery"), held);
        project.release("long");
        let expected: Vec<_> = (0..20).map(|number| format!("{number} busy@h False")).collect();
        assert_eq!(project.wait_for_notes("long", 20), expected);
        stop(&busy);
    });
}
