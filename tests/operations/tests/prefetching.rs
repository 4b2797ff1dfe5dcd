//! With adaptive delivery, no task waits in one worker while another has a free process.

use std::time::Duration;

use celeriac_testkit::{Process, eventually};

use crate::project::{DEADLINE, Program, Project, behind_proxy, start, stop};

const APP: &str = include_str!("apps/noting.py");
/// Without the 28 quorum queues of delayed delivery, which take long to declare.
pub const QUORUM: &str = r#""task_default_queue_type": "quorum", "task_default_exchange_type": "topic",
    "broker_transport_options": {"confirm_publish": true}, "broker_native_delayed_delivery_queue_type": "classic""#;

/// Runs a test on each kind of queue at once, with these further settings.
fn on_each_queue(settings: &str, test: impl Fn(&Project, &str) + Sync) {
    let mut sqlite = Project::on_redis(APP);
    sqlite.broker = format!("sqla+sqlite:///{}", sqlite.dir.path().join("broker.db").display());
    let projects =
        [("classic", Project::on_rabbitmq(APP)), ("redis", Project::on_redis(APP)), ("sqlite", sqlite)];
    std::thread::scope(|scope| {
        for (kind, project) in projects {
            let all: Vec<_> = [r#""task_ignore_result": true"#, settings]
                .into_iter()
                .filter(|one| !one.is_empty())
                .collect();
            let (project, test) = (project.with("SETTINGS", format!("{{{}}}", all.join(", "))), &test);
            // A panic names its thread.
            let thread = std::thread::Builder::new().name(format!("{kind} with {{{settings}}}"));
            thread.spawn_scoped(scope, move || test(&project, kind)).unwrap();
        }
    });
}

fn worker(project: &Project, name: &str, options: &[&str]) -> Process {
    let mut command =
        project.line(Program::Celeriac, &format!("worker -l info -n {name}@h --without-mingle"));
    start(command.args(options).env("CELERIAC_DELIVERY", "adaptive"), " ready.")
}

fn is_rabbitmq(kind: &str) -> bool {
    kind == "classic"
}

/// Stops workers, and counts the long tasks that they have logged as received.
fn received(workers: &[Process]) -> usize {
    workers.iter().for_each(stop);
    let is_received = |line: &&str| line.contains("Task proj.long[") && line.ends_with("received");
    workers.iter().map(|worker| worker.log().lines().filter(is_received).count()).sum()
}

/// The first worker gets two of four long tasks, and a second one the others.
fn a_new_worker_gets_the_rest(project: &Project, kind: &str, options: &[&str]) {
    let options = [&["-c", "2"], options].concat();
    let first = worker(project, "first", &options);
    project.in_app("for name in 'abcd': long.delay(name)");
    project.wait_for_notes("long", 2);
    let second = worker(project, "second", &options);
    let mut notes = project.wait_for_notes("long", 4);
    notes.sort();
    // Only RabbitMQ marks the task that was next in line.
    let next = if is_rabbitmq(kind) { "c second@h True" } else { "c second@h False" };
    assert_eq!(notes, ["a first@h False", "b first@h False", next, "d second@h False"], "{kind}");
    project.release("long");
    project.in_app("long.delay('e')");
    project.wait_for_notes("long", 5);
    assert_eq!(received(&[first, second]), 5, "{kind}");
}

#[test]
fn long_tasks_stay_in_their_queue_until_a_process_is_free() {
    for late in ["false", "true"] {
        on_each_queue(&format!(r#""task_acks_late": {late}"#), |project, kind| {
            a_new_worker_gets_the_rest(project, kind, &[])
        });
    }
}

#[test]
fn prefetching_can_be_disabled_on_each_broker() {
    on_each_queue(r#""worker_prefetch_multiplier": 8"#, |project, kind| {
        a_new_worker_gets_the_rest(project, kind, &["--disable-prefetch"]);
    });
}

#[test]
fn several_queues_take_turns_for_each_free_process() {
    let project = Project::on_rabbitmq(APP);
    project.in_app("for name in 'aaaabbbb': long.apply_async([name], queue=name)");
    let busy = worker(&project, "busy", &["-c", "2", "-Q", "a,b,empty"]);
    let mut notes = project.wait_for_notes("long", 2);
    notes.sort();
    assert_eq!(notes, ["a busy@h False", "b busy@h False"]);
    let depth = |queue| project.vhost().queue(queue).map(|queue| queue.depth);
    eventually(DEADLINE, "one more of each", || ([depth("a"), depth("b")] == [Some(2); 2]).then_some(()));
    assert_eq!(["a", "b", "empty"].map(|queue| consumers(&project, queue)), [1; 3]);
    project.release("long");
    let notes = project.wait_for_notes("long", 8);
    assert!(notes.iter().all(|note| note.ends_with("False")), "{notes:?}");
    stop(&busy);
}

#[test]
fn a_queue_that_cannot_be_paused_leaves_room_for_the_others() {
    let project = Project::on_rabbitmq(&format!(
        "{APP}\nfrom kombu import Queue\napp.conf.task_queues = [Queue('a', expires=600), Queue('b')]"
    ));
    project.in_app("for name in 'a' * 8 + 'b': long.apply_async([name], queue=name)");
    let worker = worker(&project, "busy", &["-c", "1"]);
    eventually(DEADLINE, "the task of b", || (project.vhost().queue("b")?.depth == 0).then_some(()));
    project.release("long");
    let notes = project.wait_for_notes("long", 9);
    assert!(!notes[8].starts_with('b'), "{notes:?}");
    stop(&worker);
}

/// Starts a worker with one process, which prefetches long tasks behind short ones.
fn stall(project: &Project) -> Process {
    // A confirmation for each would take long. Without, a quorum queue may drop them when their channel closes.
    project.in_app(
        "app.conf.broker_transport_options = {}
for number in range(300): quick.delay(number)
for name in 'abcd': long.delay(name)
with app.producer_or_acquire() as used:
    while used.channel.queue_declare('celery', passive=True).message_count < 304: time.sleep(0.01)",
    );
    let first = worker(project, "first", &["-c", "1"]);
    project.wait_for_notes("long", 1);
    first
}

#[test]
fn tasks_that_were_prefetched_behind_a_long_one_go_to_a_free_worker() {
    for late in ["false", "true"] {
        on_each_queue(&format!(r#""task_acks_late": {late}"#), |project, kind| {
            let first = stall(project);
            let second = worker(project, "second", &["-c", "3"]);
            let notes = project.wait_for_notes("long", 4);
            assert!(notes[1..].iter().all(|note| note.contains(" second@h ")), "{kind}: {notes:?}");
            project.release("long");
            [first, second].iter().for_each(stop);
            assert_eq!([project.notes("long").len(), project.notes("quick").len()], [4, 300], "{kind}");
        });
    }
}

/// The judge of `cargo xtask chaos` allows as many repeats where celeriac has Celery's prefetch count.
#[test]
fn celery_repeats_all_that_it_has_prefetched_if_its_node_dies_unnoticed() {
    let project = Project::on_rabbitmq(APP).with("SETTINGS", format!("{{{QUORUM}}}"));
    project.in_app("long.delay('a')\nfor number in range(4): quick.delay(number)");
    let (broker, network) = behind_proxy(&project.broker, Duration::ZERO);
    let mut command = project.line(Program::Celery, "worker -l info -c 1 --without-mingle");
    let celery = start(command.env("CELERY_BROKER_URL", broker), " ready.");
    eventually(DEADLINE, "all tasks", || (celery.log().matches("] received").count() == 5).then_some(()));
    network.stall(true);
    project.release("long");
    let mut ids = project.wait_for_notes("quick", 4);
    network.cut();
    let _other = project.worker(Program::Celery, &["-c", "1", "-n", "other@h", "--without-mingle"]);
    let mut again = project.wait_for_notes("quick", 8).split_off(4);
    ids.sort();
    again.sort();
    assert_eq!(ids, again);
}

#[test]
fn a_single_worker_keeps_the_order_of_tasks_that_it_returns() {
    on_each_queue("", |project, kind| {
        let first = stall(project);
        project.in_app("for name in 'efgh': long.delay(name)");
        let list = || project.run(Program::Celeriac, &["-A", "proj", "inspect", "reserved", "--json"]).stdout;
        let is_done = |list: String| {
            list.contains("first@h") && list.matches("waits_for").count() == usize::from(kind == "classic")
        };
        eventually(DEADLINE, "their return", || is_done(list()).then_some(()));
        project.release("long");
        let names: String = project.wait_for_notes("long", 8).iter().map(|note| &note[..1]).collect();
        assert_eq!(names, "abcdefgh", "{kind}");
        assert_eq!(received(&[first]), 8, "{kind}");
    });
}

#[test]
fn countdowns_that_are_due_go_to_a_free_worker_except_on_rabbitmq() {
    on_each_queue("", |project, kind| {
        let first = worker(project, "first", &["-c", "1"]);
        project.in_app("for name in 'abcd': long.apply_async([name], countdown=8)");
        project.wait_for_notes("long", 1);
        let second = worker(project, "second", &["-c", "3"]);
        if is_rabbitmq(kind) {
            project.in_app("quick.delay(0); quick.delay(1)");
            project.wait_for_notes("quick", 2);
            project.release("long");
        }
        let notes = project.wait_for_notes("long", 4);
        let expected = if is_rabbitmq(kind) { " first@h False" } else { " second@h False" };
        assert!(notes[1..].iter().all(|note| note.ends_with(expected)), "{kind}: {notes:?}");
        project.release("long");
        assert_eq!((received(&[first, second]), project.notes("long").len()), (4, 4), "{kind}");
    });
}

#[test]
fn with_a_multiplier_the_tasks_of_further_queues_go_to_a_free_worker() {
    let project = Project::on_rabbitmq(APP).with("SETTINGS", r#"{"task_acks_late": true}"#);
    project.in_app("for name in 'ab': long.apply_async([name], queue=name)");
    let options = ["-c", "1", "--prefetch-multiplier", "1", "-Q", "a,b"];
    let workers = ["first", "second"].map(|name| worker(&project, name, &options));
    project.wait_for_notes("long", 2);
    project.release("long");
    assert_eq!(received(&workers), 2);
}

#[test]
fn a_busy_worker_consumes_again_when_the_other_one_has_gone() {
    let project = Project::on_rabbitmq(APP);
    let busy = worker(&project, "busy", &["-c", "1"]);
    project.in_app("long.delay('a'); quick.delay(1)");
    project.wait_for_notes("long", 1);
    let other = worker(&project, "other", &["-c", "1"]);
    project.wait_for_notes("quick", 1);
    stop(&other);
    eventually(DEADLINE, "a consumer", || (consumers(&project, "celery") == 1).then_some(()));
    project.release("long");
    stop(&busy);
}

#[test]
fn a_task_that_kills_its_worker_at_once_is_acknowledged() {
    for pool in ["prefork", "solo"] {
        let project = &Project::on_rabbitmq(APP).with("SETTINGS", r#"{"task_ignore_result": true}"#);
        let first = worker(project, "first", &["-c", "1", "-P", pool]);
        project.in_app(&format!("killing.delay({})", first.id()));
        first.wait(DEADLINE);
        let second = worker(project, "second", &["-c", "1"]);
        project.in_app("quick.delay(1)");
        project.wait_for_notes("quick", 1);
        stop(&second);
        assert_eq!(project.notes("killing").len(), 1, "{pool}");
    }
}

#[test]
fn a_revoked_task_is_not_passed_to_a_worker_that_has_missed_the_revoke() {
    let project = Project::on_rabbitmq(APP);
    let busy = worker(&project, "busy", &["-c", "1"]);
    project.in_app("long.delay('a'); quick.apply_async([1], task_id='revoked')");
    project.wait_for_notes("long", 1);
    project.in_app("app.control.revoke('revoked', reply=True, limit=1, timeout=60)");
    let other = worker(&project, "other", &["-c", "1"]);
    busy.wait_for_line("Discarding revoked task", DEADLINE);
    project.release("long");
    [busy, other].iter().for_each(stop);
    assert!(project.notes("quick").is_empty());
}

#[test]
fn a_queue_that_drops_messages_gets_celery_s_count() {
    let queue = "Queue('celery', queue_arguments={'x-message-ttl': 600_000})";
    let project =
        Project::on_rabbitmq(&format!("{APP}\nfrom kombu import Queue\napp.conf.task_queues = [{queue}]"));
    project.in_app("for name in range(7): long.delay(name)");
    let busy = worker(&project, "busy", &["-c", "1"]);
    eventually(DEADLINE, "five tasks", || (project.vhost().queue("celery")?.depth == 2).then_some(()));
    project.release("long");
    stop(&busy);
}

fn consumers(project: &Project, queue: &str) -> usize {
    let count =
        format!("print(app.connection().channel().queue_declare({queue:?}, passive=True).consumer_count)");
    project.in_app(&count).trim().parse().unwrap()
}

#[test]
fn a_busy_worker_leaves_long_tasks_to_a_new_one() {
    for (kind, project) in [("classic", Project::on_rabbitmq(APP)), ("redis", Project::on_redis(APP))] {
        let project = project.with("SETTINGS", r#"{"task_ignore_result": true}"#);
        a_new_worker_gets_the_rest(&project, kind, &[]);
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_busy_worker_with_many_countdowns_has_one_consumer() {
        let project = Project::on_rabbitmq(APP).with("SETTINGS", r#"{"task_ignore_result": true}"#);
        let busy = worker(&project, "busy", &["-c", "1"]);
        project
            .in_app("for name in range(23): long.apply_async([name], countdown=3600 if name < 20 else None)");
        project.wait_for_notes("long", 1);
        eventually(DEADLINE, "the next in line", || {
            (project.vhost().queue("celery")?.depth == 1).then_some(())
        });
        assert_eq!(consumers(&project, "celery"), 1);
        project.release("long");
        stop(&busy);
    }
}
