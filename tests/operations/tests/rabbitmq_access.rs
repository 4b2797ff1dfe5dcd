//! RabbitMQ users with the least privileges that `docs/guides/security.md` lists.

use celeriac_testkit::{Process, eventually};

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

const APP: &str = include_str!("scripts/rabbitmq_access_app.py");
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

impl Project {
    fn log_in(&mut self, [configure, write, read]: Permissions) -> &Project {
        self.broker = self.vhost().user(configure, write, read);
        self
    }

    fn restricted_worker(&mut self, name: &str) -> Monitored {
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
    let mut project = Project::on_rabbitmq(APP);
    let first = project.restricted_worker("w1@box");
    // On a busy machine, the answer may miss mingle's time limit.
    let second = celeriac_testkit::eventually(DEADLINE, "a worker that has mingled", || {
        let second = project.restricted_worker("w2@box");
        second.process.wait_for_line(" ready.", DEADLINE);
        second.process.log().contains("mingle: sync with 1 nodes").then_some(second)
    });
    let workers = [first, second];
    workers[0].process.wait_for_line("w2@box joined the party", DEADLINE);
    assert_eq!(project.log_in(CLIENT).python(CALLS), "6 7");
    assert_eq!(project.log_in(OPERATOR).python(OPERATES), "2 2\nheard");
    project.assert_refused(CLIENT, OPERATES);
    project.assert_refused(OPERATOR, CALLS);
    workers.iter().for_each(assert_nothing_refused);
}

mod ci {
    use super::*;

    #[test]
    fn a_sender_needs_only_the_exchanges_of_a_quorum_queue() {
        let mut project = Project::on_rabbitmq(APP);
        project.dir.write("quorum", "");
        let worker = project.restricted_worker("w1@box");
        let as_sender = |script: &str| format!("import os\nos.environ['SENDER'] = '1'\n{script}");
        assert_eq!(project.log_in(SENDER).python(&as_sender(CALLS)), "6 7");
        let to_mailbox = "from proj import app\napp.connection().Producer().publish({}, routing_key='w1@box.celery.pidbox')";
        project.assert_refused(SENDER, to_mailbox);
        eventually(DEADLINE, "the queue of the readiness check", || {
            project.vhost().queue("celeriac.majority")
        });
        assert_nothing_refused(&worker);
    }
}
