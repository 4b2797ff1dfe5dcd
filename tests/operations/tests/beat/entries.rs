//! What an entry can be, and what its messages are.

use celeriac_testkit::eventually;
use serde_json::{Value, json};

use super::{LEADING, STANDING_BY, count, on_rabbitmq, on_redis, send_what_is_due};
use crate::project::{DEADLINE, Program, stop};

const ROUTED: &str = include_str!("../scripts/beat_entries_routed.py");

/// Prints the first message without what differs between any two.
const SHOW: &str = "
message, *_ = drain('mail')
varying = ('id', 'root_id', 'origin', 'sent_at', 'expires', 'correlation_id', 'reply_to', 'delivery_tag')
def fixed(fields): return {name: name in varying or value for name, value in fields.items() if name != 'application_headers'}
place = [message.delivery_info[name] for name in ('exchange', 'routing_key')]
print(json.dumps([repr(message.decode()), fixed(message.headers), fixed(message.properties), place]))";

#[test]
fn the_event_of_a_sent_task_arrives() {
    let project = on_redis(&ROUTED.replace(r#""routed", 3600"#, r#""routed", 0.5"#));
    let _beat = project.beat(LEADING);
    let code = "
events = []
with app.connection() as connection:
    receiver = app.events.Receiver(connection, handlers={'task-sent': events.append})
    print(next(events[0] for _ in receiver.itercapture(timeout=100, wakeup=False) if events)['queue'])";
    assert_eq!(project.in_app(code), "mail");
}

const KINDS: &str = include_str!("../scripts/beat_entries_kinds.py");

#[test]
fn every_kind_of_entry_runs_and_broken_ones_are_named() {
    let project = on_rabbitmq(KINDS);
    let beat = project.beat(LEADING);
    for name in ["own class", "relative", "tick('added')", "of beat_init"] {
        project.wait_for_runs(name, 2);
    }
    for (name, schedule, time) in [
        ("daily", "30 7 * * 1-5 Asia/Kolkata", "T02:00:00Z"),
        ("by nowfun", "0 9 * * * Asia/Tokyo", "T00:00:00Z"),
    ] {
        let entry = project.entry(name);
        assert!(
            entry["schedule"] == schedule && entry["next_run"].as_str().unwrap().ends_with(time),
            "{entry}"
        );
    }
    for (name, error) in [
        ("raises", "no calendar"),
        ("no schedule", "AttributeError"),
        ("no interval", "at least 1ms"),
        ("unknown field", "'every'"),
        ("not json", "not JSON serializable"),
        ("no exchange", "no exchange 'missing'"),
    ] {
        let entry = eventually(DEADLINE, name, || {
            Some(project.entry(name)).filter(|entry| entry["state"] == "failing")
        });
        assert!(entry["error"].as_str().unwrap().contains(error) && entry["runs"] == 0, "{entry}");
        assert!(beat.wait_for_line(&format!("{name:?}"), DEADLINE).contains(": ERROR/"));
    }
    stop(&beat);
    assert_eq!(project.entry("own class")["runs"], count(&project.drain(), "own class"));
}

#[test]
fn a_solar_entry_catches_up_and_waits_for_the_next_sunrise() {
    let schedule = "from datetime import timedelta\nfrom celery.schedules import solar\n\
                    add('sunrise', solar('sunrise', 52.5, 13.4), last_run_at=app.now() - timedelta(days=3))";
    let project = on_redis(schedule);
    let _beat = project.beat("Sending due task sunrise");
    let entry =
        eventually(DEADLINE, "its run", || Some(project.entry("sunrise")).filter(|entry| entry["runs"] == 1));
    let code = format!("print(0 < micros({}) / 10**6 - time.time() < 25 * 3600)", entry["next_run"]);
    assert!(project.in_app(&code) == "True" && entry["lateness"].as_f64() > Some(86_400.0), "{entry}");
}

#[test]
fn missed_runs_are_skipped_by_a_setting() {
    let schedule = "from datetime import timedelta\napp.conf.celeriac_beat_catch_up = False\n\
                    add('hourly', 3600, last_run_at=app.now() - timedelta(minutes=150))";
    let project = on_redis(schedule);
    stop(&project.beat("Skipped 2 missed run(s) of \"hourly\""));
    let entry = project.entry("hourly");
    assert_eq!((json!([entry["runs"], entry["missed"]]), project.drain()), (json!([0, 2]), vec![]));
}

/// A task class such as celery-singleton's takes a lock when its message is made.
#[test]
fn a_run_that_the_broker_refuses_is_prepared_once() {
    let schedule = "
from datetime import timedelta
from kombu import Queue
app.conf.task_queues = [Queue('celery', queue_arguments={'x-max-length': 1, 'x-overflow': 'reject-publish'})]
add('waits', 3600, last_run_at=app.now() - timedelta(hours=2))";
    let project = on_rabbitmq(schedule);
    project.in_app("tick.delay('first')");
    let beat = project.beat("Cannot send \"waits\" yet");
    project.in_app("next(drain())");
    eventually(DEADLINE, "its run", || (project.entry("waits")["runs"] == 1).then_some(()));
    stop(&beat);
    assert_eq!(
        (beat.log().matches("Sending due task waits").count(), count(&project.drain(), "waits")),
        (1, 1)
    );
}

#[test]
fn a_broadcast_queue_in_a_route_is_the_same_in_all_instances() {
    let schedule =
        "from kombu.common import Broadcast\nadd('all', 3600, options={'queue': Broadcast('all')})";
    let project = on_redis(schedule);
    let _beats = [project.beat(LEADING), project.beat(STANDING_BY)];
}

#[test]
fn an_entry_that_is_added_later_runs() {
    let schedule = "
import threading
@signals.beat_init.connect
def later(sender, **_):
    def add_one():
        while not os.path.exists('go'):
            time.sleep(0.01)
        sender.scheduler.add(name='late', task='tick', schedule=0.25)
    threading.Thread(target=add_one, daemon=True).start()";
    let project = on_redis(schedule);
    let beat = project.beat(LEADING);
    project.dir.write("go", "");
    beat.wait_for_line("Sending due task late", DEADLINE);
}

#[test]
fn messages_are_those_of_celery() {
    for project in [on_rabbitmq(ROUTED), on_redis(ROUTED)] {
        let [celery, ours] = [Program::Celery, Program::Celeriac].map(|program| {
            send_what_is_due(&project, program, &format!("-s {program:?}"), "Sending due task routed (tick)");
            serde_json::from_str::<Value>(&project.in_app(SHOW)).unwrap()
        });
        assert_eq!(ours, celery);
    }
}
