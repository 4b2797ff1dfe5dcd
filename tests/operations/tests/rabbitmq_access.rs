//! RabbitMQ users with the least privileges that `docs/guides/security.md` lists.

use celeriac_testkit::{Process, Vhost, eventually, rabbitmq};

use crate::health::monitored::Monitored;
use crate::project::{DEADLINE, Program, Project};

/// The patterns of a user: configure, write, read.
type Permissions = [&'static str; 3];

const WORKER: Permissions = [
    r"^(celery|celeryev(\..+)?|(.+\.)?celery\.pidbox|celeriac\..+|celery_delayed_.+)$",
    r"^(celery|celeryev(\..+)?|(.+\.)?celery\.pidbox|celeriac\..+|celery_delayed_.+|amq\.default)$",
    r"^(celery|celeryev(\..+)?|(.+\.)?celery\.pidbox|celeriac\..+|celery_delayed_.+)$",
];
const CLIENT: Permissions = [r"^celery$", r"^(celery|amq\.default)$", r"^celery$"];
const SENDER: Permissions = [r"^$", r"^(celery|celery_delayed_27)$", r"^$"];
const OPERATOR: Permissions = [
    r"^(celeryev(\..+)?|celery\.pidbox|(.+\.)?reply\.celery\.pidbox)$",
    r"^(celeryev\..+|celery\.pidbox|.+\.reply\.celery\.pidbox)$",
    r"^(celeryev(\..+)?|(.+\.)?reply\.celery\.pidbox)$",
];

const APP: &str = r#"
import os
from celery import Celery
from kombu import Exchange, Queue

app = Celery("proj")
app.conf.update(control_queue_exclusive=True, event_queue_exclusive=True)
app.conf.broker_transport_options = {"confirm_publish": True}
if os.path.exists("quorum"):
    app.conf.broker_native_delayed_delivery_queue_type = "classic"
    app.conf.task_queues = [Queue("celery", Exchange("celery", "topic"), "celery", no_declare="SENDER" in os.environ,
                                  queue_arguments={"x-queue-type": "quorum"})]

@app.task
def add(a, b):
    return a + b
"#;
const CALLS: &str = "
from proj import add
print((add.s(1, 2) | add.s(3)).delay().get(100), add.apply_async((3, 4), countdown=2).get(100))";
const OPERATES: &str = "
from proj import app
print(len(app.control.ping(timeout=100, limit=2)), len(app.control.revoke('x', reply=True, timeout=100, limit=2)))
events = []
with app.connection() as connection:
    next(app.events.Receiver(connection, handlers={'*': events.append}).itercapture(timeout=100))
print(events and 'heard')";

struct Site {
    project: Project,
    vhost: Vhost,
}

impl Site {
    fn new() -> Self {
        Site { project: Project::on_redis(APP), vhost: Vhost::new(rabbitmq()) }
    }

    fn log_in(&mut self, [configure, write, read]: Permissions) -> &Project {
        self.project.broker = self.vhost.user(configure, write, read);
        &self.project
    }

    fn worker(&mut self, name: &str) -> Monitored {
        let options = ["-A", "proj", "worker", "-l", "debug", "-c", "1", "-E", "-n", name];
        Monitored::run(self.log_in(WORKER).command(Program::Celeriac, &options))
    }

    fn assert_refused(&mut self, user: Permissions, script: &str) {
        let client = Process::start(self.log_in(user).any_command("python").args(["-c", script]));
        assert!(
            !client.wait(DEADLINE).success() && client.log().contains("ACCESS_REFUSED"),
            "{}",
            client.log()
        );
    }
}

fn assert_nothing_refused(worker: &Monitored) {
    let log = worker.process.log();
    assert!(!log.to_lowercase().contains("refused"), "{log}");
}

#[test]
fn workers_clients_and_operators_need_no_more_than_their_patterns() {
    let mut site = Site::new();
    let first = site.worker("w1@box");
    // On a busy machine, the answer may miss mingle's time limit.
    let second = celeriac_testkit::eventually(DEADLINE, "a worker that has mingled", || {
        let second = site.worker("w2@box");
        second.process.wait_for_line(" ready.", DEADLINE);
        second.process.log().contains("mingle: sync with 1 nodes").then_some(second)
    });
    let workers = [first, second];
    workers[0].process.wait_for_line("w2@box joined the party", DEADLINE);
    assert_eq!(site.log_in(CLIENT).python(CALLS), "6 7");
    assert_eq!(site.log_in(OPERATOR).python(OPERATES), "2 2\nheard");
    site.assert_refused(CLIENT, OPERATES);
    site.assert_refused(OPERATOR, CALLS);
    workers.iter().for_each(assert_nothing_refused);
}

#[test]
fn a_sender_needs_only_the_exchanges_of_a_quorum_queue() {
    let mut site = Site::new();
    site.project.dir.write("quorum", "");
    let worker = site.worker("w1@box");
    let as_sender = |script: &str| format!("import os\nos.environ['SENDER'] = '1'\n{script}");
    assert_eq!(site.log_in(SENDER).python(&as_sender(CALLS)), "6 7");
    let to_mailbox =
        "from proj import app\napp.connection().Producer().publish({}, routing_key='w1@box.celery.pidbox')";
    site.assert_refused(SENDER, to_mailbox);
    eventually(DEADLINE, "the queue of the readiness check", || site.vhost.queue("celeriac.majority"));
    assert_nothing_refused(&worker);
}
