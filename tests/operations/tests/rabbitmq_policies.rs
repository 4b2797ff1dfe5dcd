//! RabbitMQ's policies and limits, applied to all queues that celeriac declares for itself.

use std::collections::HashSet;
use std::ops::Range;
use std::thread;

use celeriac_testkit::{Process, Signal, eventually, example_bin, rabbitmq};
use serde_json::{Value, json};

use crate::project::{DEADLINE, Program, Project};

use Expected::{Forgets, Overflows, Refuses, Works};

#[derive(Clone, Copy, PartialEq)]
enum Expected {
    Works,
    /// It works, but the store of failed tasks gets full. The log has this text then.
    Overflows(&'static str),
    /// It works, but the schedule is lost while nothing runs. The log has this text then.
    Forgets(&'static str),
    /// The log has this text, and so has `check` if the second field is set.
    Refuses(&'static str, bool),
}

const DROPPED: Expected = Forgets("RabbitMQ has dropped what celeriac.ledger.beat.");
const FULL: Expected = Overflows("Check the policy of celeriac.failed");
const APPS: &str = "celeriac.ledger.beat.apps";
const ANY: Versions = (3, 0)..(u32::MAX, 0);
const MIRRORING: Versions = (3, 0)..(4, 0);

type Versions = Range<(u32, u32)>;

/// The versions that know the keys, the keys, and the outcome. Old versions ignore a whole policy that has a key for
/// another type of queue, so those have rows of their own.
fn table() -> Vec<(Versions, Value, Expected)> {
    let dead = |mut keys: Value| {
        keys["dead-letter-exchange"] = "dead".into();
        keys["dead-letter-routing-key"] = "dead".into();
        keys
    };
    let generous = json!({"message-ttl": 600_000, "expires": 600_000, "overflow": "reject-publish",
        "dead-letter-strategy": "at-least-once", "max-in-memory-length": 0, "max-in-memory-bytes": 0});
    let of_quorum = json!({"consumer-timeout": 20_000, "consumer-disconnected-timeout": 1000, "target-group-size": 3,
        "queue-leader-locator": "balanced", "delayed-retry-type": "all", "delayed-retry-min": 300,
        "delayed-retry-max": 600});
    let of_streams =
        json!({"max-age": "1s", "stream-max-segment-size-bytes": 1000, "initial-cluster-size": 1});
    vec![
        (ANY, dead(generous), Works),
        (ANY, dead(json!({"delivery-limit": 2})), Works),
        (ANY, dead(json!({"max-length": 5})), Overflows("stays at 5 tasks")),
        (ANY, dead(json!({"max-length": 5, "overflow": "reject-publish-dlx"})), FULL),
        (ANY, json!({"max-length-bytes": 500, "overflow": "reject-publish"}), FULL),
        (ANY, json!({"queue-mode": "lazy", "queue-version": 2, "alternate-exchange": "unrouted"}), Works),
        (MIRRORING, json!({"ha-mode": "all", "ha-sync-mode": "automatic"}), Works),
        (ANY, of_streams, Works),
        ((4, 3)..ANY.end, of_quorum, Works),
        (ANY, dead(json!({"message-ttl": 2000})), DROPPED),
        (ANY, dead(json!({"max-length-bytes": 10})), DROPPED),
        (ANY, json!({"expires": 5000}), Forgets("policy `expires` has deleted it")),
        (ANY, json!({"max-queues": 1}), Refuses("queue limit in vhost", true)),
        (ANY, json!({"max-connections": 1}), Refuses("connection limit", false)),
        (ANY, json!({"max-channels": 1}), Refuses("maximum allowed user limit", false)),
    ]
}

#[test]
fn each_policy_and_limit_works_or_is_named() {
    let version = rabbitmq().management("overview")["rabbitmq_version"].as_str().unwrap().to_owned();
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap());
    let version = (numbers.next().unwrap(), numbers.next().unwrap());
    thread::scope(|scope| {
        for (_, keys, expected) in table().into_iter().filter(|(versions, ..)| versions.contains(&version)) {
            let row = thread::Builder::new().name(keys.to_string());
            let play = move || match expected {
                Refuses(cause, is_checked) => Trial::new().is_refused(&keys, cause, is_checked),
                _ => Trial::new().works(&keys, expected),
            };
            row.spawn_scoped(scope, play).unwrap();
        }
    });
}

/// One row of the table, played by the example `periodic`.
struct Trial(Project);

impl Trial {
    fn new() -> Self {
        let mut project = Project::on_rabbitmq("from celery import Celery\napp = Celery('proj')");
        project.broker = project.vhost().user(".*", ".*", ".*");
        Trial(project)
    }

    fn works(&self, keys: &Value, expected: Expected) {
        self.apply(keys);
        let first = self.worker("first", "watch");
        first.wait_for_line("beat: Leading", DEADLINE);
        let second = self.worker("second", "stream");
        second.wait_for_line("beat: Standing by", DEADLINE);
        let monitor = Process::start(&self.0.command(Program::Celeriac, &["monitor", "--port=0"]));
        monitor.wait_for_line("Connected to", DEADLINE);
        eventually(DEADLINE, "both answer", || self.run("status").contains("2 nodes online").then_some(()));
        monitor.kill();

        let id = self.run("call periodic.clean");
        let failed = || self.celeriac(&["failed", "list"]).contains(id.trim());
        if !matches!(expected, Forgets(_)) {
            eventually(DEADLINE, "a kept failure", || failed().then_some(()));
            assert!(failed(), "reading has deleted a kept failure");
        }
        if let Overflows(cause) = expected {
            eventually(DEADLINE, cause, || {
                self.run("call periodic.clean");
                (first.log() + &second.log()).find(cause)
            });
        }
        if expected == Works && keys.get("expires").is_some() {
            rabbitmq().delete(&self.path("queues", APPS));
            let is_listed = || self.celeriac(&["schedule", "list"]).contains("clean-uploads");
            eventually(3 * DEADLINE, "the leader lists its app again", || is_listed().then_some(()));
        }

        eventually(DEADLINE, "a pause", || {
            self.run("schedule pause clean-uploads").contains("aused").then_some(())
        });
        first.kill();
        second.wait_for_line("beat: Leading", DEADLINE);
        let runs = || second.log().matches(" succeeded ").count();
        let before = runs();
        eventually(DEADLINE, "new runs", || (runs() > before + 2).then_some(()));
        // The queue of the dead monitor is full by now.
        let event = json!({"routing_key": "task.sent", "payload": "{}", "payload_encoding": "string", "properties": {}});
        let published = rabbitmq().post(&self.path("exchanges", "celeryev/publish"), &event);
        assert!(published["routed"].is_boolean(), "{published}");
        second.signal(Signal::TERM);
        assert!(second.wait(DEADLINE).success(), "{}", second.log());

        if let Forgets(cause) = expected {
            self.forgets(cause);
        } else {
            for _ in 0..3 {
                let listed = self.celeriac(&["schedule", "list"]);
                assert!(listed.contains("paused") && !listed.contains("dropped"), "{listed}");
            }
            assert!(!second.log().contains("has dropped"), "{}", second.log());
        }
        self.has_only_dead_letters_of(expected);
        // Only the run that the kill has interrupted may be sent twice.
        let log = first.log() + &second.log();
        let ids = log
            .lines()
            .filter(|line| line.contains(" succeeded "))
            .filter_map(|line| line.split_once("poll["));
        let ids: Vec<_> = ids.map(|(_, rest)| &rest[..36]).collect();
        assert!(ids.len() <= HashSet::<&&str>::from_iter(&ids).len() + 1, "{log}");
    }

    fn forgets(&self, cause: &str) {
        if cause.contains("expires") {
            // Asking the queue itself would keep it.
            let is_gone = || !rabbitmq().management(&self.path("queues", "")).to_string().contains(APPS);
            eventually(DEADLINE, "the queue expires", || is_gone().then_some(()));
        } else {
            eventually(DEADLINE, "an empty queue", || (self.0.vhost().queue(APPS)?.depth == 0).then_some(()));
            let checked = self.celeriac(&["-A", "proj", "check"]);
            assert!(
                checked.contains("has dropped the messages") && checked.contains("message-ttl"),
                "{checked}"
            );
        }
        let third = self.worker("third", "classic");
        third.wait_for_line(cause, DEADLINE);
        third.wait_for_line(" succeeded ", DEADLINE);
        if !cause.contains("expires") {
            self.sends_after_a_loss(&third);
        }
    }

    /// The policy drops the restored ledger again, while the leader leaves it to the backups of others.
    fn sends_after_a_loss(&self, leader: &Process) {
        let sends = |what| {
            let runs = || leader.log().matches(" succeeded ").count();
            let before = runs();
            eventually(DEADLINE, what, || (runs() > before + 2).then_some(()));
        };
        sends("runs before the loss");
        let queues = rabbitmq().management(&self.path("queues", ""));
        let mut names = queues.as_array().unwrap().iter().filter_map(|queue| queue["name"].as_str());
        let ledger = names.find(|name| name.contains(".beat.periodic.") && !name.ends_with(".leader"));
        rabbitmq().delete(&self.path("queues", ledger.unwrap()));
        leader.wait_for_line("Restoring them", DEADLINE);
        sends("runs after the loss");
    }

    fn is_refused(&self, limits: &Value, cause: &str, is_checked: bool) {
        let (limit, value) = limits.as_object().unwrap().iter().next().unwrap();
        let user = format!("user-limits/{}-user-0/{limit}", self.0.vhost().name());
        let path = if limit == "max-channels" { user } else { self.path("vhost-limits", limit) };
        rabbitmq().put(&self.path("queues", "other"), &json!({"durable": true}));
        rabbitmq().put(&path, &json!({"value": value}));
        let worker = self.worker("first", "watch");
        eventually(DEADLINE, cause, || worker.log().find(cause));
        if is_checked {
            let checked = self.celeriac(&["-A", "proj", "check"]);
            assert!(checked.contains(cause), "{checked}");
        }
    }

    /// Leaves out the app's own queues, whose messages a policy is meant to drop.
    fn apply(&self, keys: &Value) {
        for name in ["dead", "unrouted"] {
            rabbitmq().put(&self.path("exchanges", name), &json!({"type": "fanout"}));
            rabbitmq().put(&self.path("queues", name), &json!({"durable": true}));
            rabbitmq().post(&self.path("bindings", &format!("e/{name}/q/{name}")), &json!({}));
        }
        let policy =
            json!({"pattern": "^(?!(celery|dead|unrouted)$)", "apply-to": "all", "definition": keys});
        rabbitmq().put(&self.path("policies", "all"), &policy);
    }

    /// The arguments of ledgers and kept failures are those of released versions, so what they lose is dead-lettered.
    fn has_only_dead_letters_of(&self, expected: Expected) {
        let all = json!({"count": 1000, "ackmode": "ack_requeue_false", "encoding": "auto"});
        for letter in rabbitmq().post(&self.path("queues", "dead/get"), &all).as_array().unwrap() {
            let queue = letter["properties"]["headers"]["x-first-death-queue"].as_str().unwrap();
            let may_lose = match expected {
                Forgets(_) => queue.starts_with("celeriac.ledger.") || queue == "celeriac.failed",
                Overflows(_) => queue == "celeriac.failed",
                Works | Refuses(..) => false,
            };
            assert!(may_lose, "{letter}");
        }
    }

    /// It has a queue for each of its parts. Readiness needs one because its tasks are in a quorum queue.
    fn worker(&self, name: &str, gossip: &str) -> Process {
        self.start(&format!("worker -B -E -l info -n {name}@box --gossip {gossip} --http 127.0.0.1:0"))
    }

    fn start(&self, line: &str) -> Process {
        let mut command = self.0.any_command(example_bin("periodic"));
        command.env("CELERIAC_KEEP_FAILED", "true").env("CELERIAC_TASK_DEFAULT_QUEUE_TYPE", "quorum");
        Process::start(
            command
                .env("CELERIAC_BROKER_NATIVE_DELAYED_DELIVERY_QUEUE_TYPE", "classic")
                .args(line.split(' ')),
        )
    }

    /// The output of the app's program.
    fn run(&self, line: &str) -> String {
        let process = self.start(line);
        process.wait(DEADLINE);
        process.stdout()
    }

    fn celeriac(&self, words: &[&str]) -> String {
        let process = Process::start(&self.0.command(Program::Celeriac, words));
        process.wait(DEADLINE);
        process.log()
    }

    fn path(&self, kind: &str, rest: &str) -> String {
        format!("{kind}/{}/{rest}", self.0.vhost().name())
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_worker_names_the_queue_limit_that_stops_it() {
        Trial::new().is_refused(&json!({"max-queues": 1}), "queue limit in vhost", false);
    }
}
