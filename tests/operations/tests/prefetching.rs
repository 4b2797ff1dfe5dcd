//! No task waits in one worker while another has a free process.

use celeriac_testkit::{Process, eventually};

use crate::project::{DEADLINE, Program, Project, stop};

const APP: &str = include_str!("apps/noting.py");
/// Without the 28 quorum queues of delayed delivery, which take long to declare.
const QUORUM: &str = r#""task_default_queue_type": "quorum", "task_default_exchange_type": "topic",
    "broker_transport_options": {"confirm_publish": true}, "broker_native_delayed_delivery_queue_type": "classic""#;

/// Runs a test on each kind of queue at once, with these further settings.
fn on_each_queue(settings: &str, test: impl Fn(&Project, &str) + Sync) {
    let mut sqlite = Project::on_redis(APP);
    sqlite.broker = format!("sqla+sqlite:///{}", sqlite.dir.path().join("broker.db").display());
    let projects = [
        ("classic", Project::on_rabbitmq(APP), ""),
        ("quorum", Project::on_rabbitmq(APP), QUORUM),
        ("redis", Project::on_redis(APP), ""),
        ("sqlite", sqlite, ""),
    ];
    std::thread::scope(|scope| {
        for (kind, project, own) in projects {
            let all: Vec<_> = [r#""task_ignore_result": true"#, own, settings]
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
    project.worker(Program::Celeriac, &[&["-n", &format!("{name}@h"), "--without-mingle"], options].concat())
}

/// The first worker gets two of four long tasks, and a second one the others at their first delivery.
fn a_new_worker_gets_the_rest(project: &Project, kind: &str, options: &[&str]) {
    let options = [&["-c", "2"], options].concat();
    let first = worker(project, "first", &options);
    project.in_app("for name in 'abcd': long.delay(name)");
    project.wait_for_notes("long", 2);
    let second = worker(project, "second", &options);
    let mut notes = project.wait_for_notes("long", 4);
    notes.sort();
    assert_eq!(
        notes,
        ["a first@h False", "b first@h False", "c second@h False", "d second@h False"],
        "{kind}"
    );
    project.release("long");
    project.in_app("long.delay('e')");
    project.wait_for_notes("long", 5);
    [first, second].iter().for_each(stop);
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
    assert_eq!([depth("a"), depth("b")], [Some(3); 2]);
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

#[test]
fn a_single_worker_keeps_the_order_of_tasks_that_it_returns() {
    on_each_queue("", |project, kind| {
        let first = stall(project);
        project.in_app("for name in 'efgh': long.delay(name)");
        // A quorum queue gets them back only for another consumer.
        if kind != "quorum" {
            let idle =
                || project.run(Program::Celeriac, &["-A", "proj", "inspect", "reserved", "--json"]).stdout;
            eventually(DEADLINE, "their return", || idle().contains(r#""first@h": []"#).then_some(()));
        }
        project.release("long");
        let names: String = project.wait_for_notes("long", 8).iter().map(|note| &note[..1]).collect();
        assert_eq!(names, "abcdefgh", "{kind}");
        stop(&first);
    });
}

mod ci {
    use super::*;

    #[test]
    fn a_busy_worker_leaves_long_tasks_to_a_new_one() {
        for (kind, project) in [("classic", Project::on_rabbitmq(APP)), ("redis", Project::on_redis(APP))] {
            let project = project.with("SETTINGS", r#"{"task_ignore_result": true}"#);
            a_new_worker_gets_the_rest(&project, kind, &[]);
        }
    }
}
