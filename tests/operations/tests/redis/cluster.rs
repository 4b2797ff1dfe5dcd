//! Mingle, gossip, events and remote control by Redis's publish/subscribe.

use std::process::Command;

use celeriac_testkit::{Flower, Process, Signal, eventually, example_bin};
use serde_json::Value;

use crate::project::{DEADLINE, Project, redis_cli};

/// A Python worker and two of celeriac know each other in any order of their starts, and exchange revoked
/// tasks.
#[test]
fn they_know_each_other() {
    let project = Project::on_redis("");
    let py = project.theirs("py", &[]);
    project.client("app.control.revoke('r1', reply=True, timeout=60, limit=1)");
    let one = project.ours("one", &[]);
    // On a busy machine, the answer arrives after the start.
    one.wait_for_line("mingle: processing reply from py@test", DEADLINE);
    one.wait_for_line("py@test joined the party", DEADLINE);
    py.process().wait_for_line("one@test joined the party", DEADLINE);
    one.wait_for_line("leading (term 1)", DEADLINE);
    let two = project.ours("two", &[]);
    two.wait_for_line("following one@test", DEADLINE);
    two.wait_for_line("py@test joined the party", DEADLINE);
    one.wait_for_line("two@test joined the party", DEADLINE);
    let revoked = project.client("print(json.dumps(app.control.inspect(timeout=20, limit=3).revoked()))");
    let revoked: Value = serde_json::from_str(&revoked).unwrap();
    for node in ["py@test", "one@test", "two@test"] {
        assert_eq!(revoked[node][0], "r1", "{revoked}");
    }
    // The leader dies: all others miss it, and the next one leads.
    one.signal(Signal::KILL);
    two.wait_for_line("leading (term 2)", DEADLINE);
    py.process().wait_for_line("missed heartbeat from one@test", DEADLINE);
    // Now the new leader receives all heartbeats. Before that, a worker could leave unnoticed.
    two.wait_for_line("missed heartbeat from one@test", DEADLINE);
    py.stop();
    two.wait_for_line("py@test left", DEADLINE);
    two.signal(Signal::TERM);
    assert_eq!(two.wait(DEADLINE).code(), Some(0), "{}", two.log());
    // The next worker removes what the dead one held. Declarations remain, and some keys until they expire.
    let three = project.ours("three", &[]);
    eventually(DEADLINE, "only one is there", || {
        (redis_cli(&project.broker, &["ZCARD", "celeriac.owners"]) == "1").then_some(())
    });
    three.signal(Signal::TERM);
    assert_eq!(three.wait(DEADLINE).code(), Some(0), "{}", three.log());
    let mut left: Vec<_> = redis_cli(&project.broker, &["KEYS", "*"]).lines().map(str::to_owned).collect();
    let expires = |key: &str| {
        ["swept", "aired", "reaped."].iter().any(|name| key.starts_with(&format!("celeriac.{name}")))
            && redis_cli(&project.broker, &["TTL", key]) != "-1"
    };
    left.retain(|key| {
        !key.starts_with("_kombu.binding") && !key.contains("ledger.revokes.") && !expires(key)
    });
    left.sort();
    assert_eq!(left, ["celeriac.bound.celery", "celeriac.epoch", "celeriac.exchanges", "celeriac.queues"]);
    assert_eq!(redis_cli(&project.broker, &["HKEYS", "celeriac.queues"]), "celery");
}

/// A worker with all features uses two sockets.
#[test]
fn a_worker_has_two_sockets() {
    let server = celeriac_testkit::Redis::start();
    let project = Project::at("", server.url(0), "disabled://".to_owned());
    let worker = project.ours("rs", &["-E"]);
    worker.wait_for_line("leading (term 1)", DEADLINE);
    eventually(DEADLINE, "two sockets, and that of who asks", || {
        (server.cli(&["CLIENT", "LIST"]).lines().count() == 3).then_some(())
    });
    worker.signal(Signal::TERM);
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
}

/// Both command lines inspect and control both workers, and Flower shows celeriac's worker and its tasks.
#[test]
fn all_are_seen_and_told() {
    let server = celeriac_testkit::Redis::start();
    let project = Project::at("", server.url(0), server.url(1));
    let (ours, theirs) = (project.ours("rs", &["-E"]), project.theirs("py", &["-E"]));
    let flower = Flower::start(&project.broker);
    let script = r#"
both = ['py@test', 'rs@test']
def ask(inspect):
    return app.control.inspect(destination=both, timeout=30, limit=2)._request(inspect)
for command in ('ping', 'stats', 'active_queues', 'registered'):
    assert sorted(ask(command)) == both, command
queues = ask('active_queues')
assert [queues[node][0]['name'] for node in both] == ['celery', 'celery'], queues
told = app.control.rate_limit('tasks.add', '20/s', destination=both, reply=True, timeout=30)
assert sorted(node for reply in told for node in reply) == both, told
told = app.control.add_consumer('extra', destination=['rs@test'], reply=True, timeout=30)
assert told == [{'rs@test': {'ok': 'add consumer extra'}}], told
task = app.send_task('tasks.add', (1, 2), queue='extra')
assert task.get(timeout=60) == 3
print(task.id)
"#;
    let id = project.client(script).trim().to_owned();
    eventually(DEADLINE, "the task in Flower", || {
        let task = flower.get(&format!("task/info/{id}")).1;
        (task["state"] == "SUCCESS" && task["worker"] == "rs@test").then_some(())
    });
    eventually(DEADLINE, "the worker in Flower", || {
        let (status, workers) = flower.get("workers?refresh=true");
        (status == 200 && workers["rs@test"]["active_queues"][0]["name"] == "celery").then_some(())
    });
    let hello = |words: &[&str]| {
        let mut command = Command::new(example_bin("hello"));
        let asking = Process::start(command.args(["-b", &project.broker, "-C"]).args(words));
        assert_eq!(asking.wait(DEADLINE).code(), Some(0), "{words:?}: {}", asking.log());
        asking.stdout()
    };
    let both = ["-t", "30", "-d", "rs@test,py@test"];
    let said = hello(&[&["inspect"][..], &both, &["active_queues"]].concat());
    assert!(said.contains("->  rs@test: OK") && said.contains("->  py@test: OK"), "{said}");
    let said = hello(&[&["control"][..], &both, &["rate_limit", "tasks.add", "10/m"]].concat());
    assert_eq!(said.matches("new rate limit set successfully").count(), 2, "{said}");
    theirs.stop();
    ours.signal(Signal::TERM);
    assert_eq!(ours.wait(DEADLINE).code(), Some(0), "{}", ours.log());
}

mod ci {
    use super::*;

    /// Celery's monitors receive celeriac's events by the fanout exchange that Celery uses on Redis.
    #[test]
    fn events_reach_celery() {
        let project = Project::on_redis("");
        let worker = project.ours("rs", &["-E"]);
        let script = r#"
seen = []
def heard(event):
    if not seen:
        app.send_task('tasks.add', (1, 2))
    seen.append(event['type'])
    if event['type'] == 'task-succeeded':
        raise KeyboardInterrupt
with app.connection_for_read() as connection:
    receiver = app.events.Receiver(connection, handlers={'*': heard})
    try:
        receiver.capture(limit=None, timeout=60, wakeup=True)
    except KeyboardInterrupt:
        pass
print(sorted({kind for kind in seen if kind.startswith('task-')}))
"#;
        assert_eq!(project.client(script).trim(), "['task-received', 'task-started', 'task-succeeded']");
        worker.signal(Signal::TERM);
        assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
    }

    #[test]
    fn the_reply_to_a_caller_that_has_died_expires() {
        let project = Project::on_redis("");
        let _worker = project.ours("one", &["--without-mingle"]);
        project.client(
            "import os, kombu.pidbox
kombu.pidbox.Mailbox._collect = lambda *_, **__: os._exit(0)
app.control.ping(timeout=60)",
        );
        let list = eventually(DEADLINE, "the reply", || {
            let keys = redis_cli(&project.broker, &["KEYS", "*-*.reply.celery.pidbox"]);
            keys.lines().next().map(str::to_owned)
        });
        let seconds: i64 = redis_cli(&project.broker, &["TTL", &list]).parse().unwrap();
        assert!((1..=300).contains(&seconds), "{seconds}");
    }
}
