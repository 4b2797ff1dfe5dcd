//! The prefetch count and the delivery limit, on servers that treat them differently.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_testkit::{Process, Proxy, eventually};

use crate::project::{DEADLINE, Program, Project, behind_proxy, start, stop};

const APP: &str = include_str!("apps/noting.py");
const ASKS: &str = r#"{"broker_transport_options": {"global_qos": true}}"#;
/// How `basic.qos` begins: the size of its frame, its class and method, and a limit of bytes that RabbitMQ wants to be 0.
const QOS: [u8; 12] = [0, 0, 0, 11, 0, 60, 0, 10, 0, 0, 0, 0];
const BYTE_LIMIT: usize = QOS.len() - 1;
const GLOBAL: usize = QOS.len() + 2;

/// A worker whose requests for a global prefetch count are changed on their way.
fn worker(
    project: &Project,
    program: Program,
    edit: impl Fn(&mut [u8]) + Send + 'static,
) -> (Process, Proxy) {
    let (broker, network) = behind_proxy(&project.broker, Duration::ZERO);
    network.edit_requests(move |bytes| {
        let mut bytes = bytes.to_vec();
        for at in 0..bytes.len().saturating_sub(GLOBAL) {
            if bytes[at..].starts_with(&QOS) && bytes[at + GLOBAL] == 1 {
                edit(&mut bytes[at..]);
            }
        }
        Some(bytes)
    });
    let line = "worker -l info -c 1 --without-mingle --without-gossip";
    (start(project.line(program, line).env("CELERY_BROKER_URL", broker), " ready."), network)
}

mod ci {
    use super::*;

    #[test]
    fn a_worker_asks_for_a_global_count_where_celery_does() {
        let project = Project::on_rabbitmq(APP);
        let has_asked = Arc::new(AtomicBool::new(false));
        let noted = has_asked.clone();
        let _worker = worker(&project, Program::Celeriac, move |_| noted.store(true, Ordering::Relaxed));
        let celery_asks = project.in_app("print(app.connection().qos_semantics_matches_spec)") == "False";
        assert_eq!(has_asked.load(Ordering::Relaxed), celery_asks);
    }

    #[test]
    fn tasks_run_on_a_server_that_refuses_a_global_count() {
        let project = Project::on_rabbitmq(APP).with("SETTINGS", ASKS);
        project.send("for number in range(5): quick.delay(number)");
        let (worker, _network) = worker(&project, Program::Celeriac, |request| request[BYTE_LIMIT] = 1);
        project.wait_for_notes("quick", 5);
        stop(&worker);
        assert_eq!(worker.log().matches("refuses a global prefetch count").count(), 1, "{}", worker.log());
    }

    #[test]
    fn countdowns_block_no_task_on_a_server_that_ignores_a_global_count() {
        let project = Project::on_rabbitmq(APP).with("SETTINGS", ASKS);
        project.send(
            "for number in range(11): quick.apply_async([number], countdown=3600 * (number < 10) or None)",
        );
        let _worker = worker(&project, Program::Celeriac, |request| request[GLOBAL] = 0);
        project.wait_for_notes("quick", 1);
    }

    #[test]
    fn a_task_that_keeps_going_back_ends_at_the_delivery_limit() {
        let poison = r#"
from celery.exceptions import Reject
from kombu import Queue

LIMIT = {"x-delivery-limit": 2, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
app.conf.task_queues = [Queue("celery", queue_arguments={"x-queue-type": "quorum", **LIMIT})]

@app.task(acks_late=True, reject_on_worker_lost=True)
def poison(how):
    note(how)
    if how == "dies":
        crashing()
    raise Reject(requeue=True)
"#;
        let project = Project::on_rabbitmq(&format!("{APP}{poison}"));
        project.vhost().probe().declare("dead");
        // Without confirms, a quorum queue may lose the last message of a client that leaves at once.
        project.send(
            "app.conf.broker_transport_options = {'confirm_publish': True}
poison.delay('dies'); poison.delay('refuses')",
        );
        assert_eq!(project.vhost().queue("celery").map(|queue| queue.depth), Some(2));
        let _worker = worker(&project, Program::Celeriac, |_| {});
        let runs = || ["dies", "refuses"].map(|how| project.notes(how).len());
        eventually(DEADLINE, "both are dead letters", || {
            assert!(runs().iter().all(|runs| *runs <= 3), "{:?}", runs());
            project.vhost().queue("dead").filter(|dead| dead.depth == 2)
        });
        assert_eq!(runs(), [3, 3]);
    }
}
