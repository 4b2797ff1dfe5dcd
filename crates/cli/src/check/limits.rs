//! What RabbitMQ's limits and policies do to the queues of celeriac. AMQP shows neither, so this looks for their effects.

use std::time::Duration;

use celeriac_broker::{Connection, Error, Queue, QueueKind, Topology};
use celeriac_worker::failed;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::findings::About;
use super::uses::Use;

/// The queue that lists the apps with a scheduler. It always has a message, unless a process reads that.
const APPS: &str = "celeriac.ledger.beat.apps";
/// How often it is found empty before that counts, and the pause in between. A reader takes milliseconds.
const LOOKS: (usize, Duration) = (10, Duration::from_millis(200));

/// Warns only of what it can see within `limit`.
pub async fn on_rabbitmq(connection: &dyn Connection, uses: &[Use], limit: Duration, about: &mut About<'_>) {
    if uses.iter().flat_map(|usage| &usage.sends).any(|to| to.routing_key == failed::QUEUE) {
        let risk =
            "a policy with message-ttl, max-length, max-length-bytes or expires drops kept failures early";
        about.not_checked("policies", format!("{risk}; see `rabbitmqctl list_queues name policy`"));
    }
    if let Ok(Some(reason)) = timeout(limit, queue_limit(connection)).await {
        about.warning("limits", format!("no further queue can be created: {reason}")).advise(
            "Raise max-queues or cluster_queue_limit. The manual's page on RabbitMQ lists the queues.",
        );
    }
    if timeout(limit, has_lost_schedules(connection)).await == Ok(true) {
        about
            .warning("policies", format!("RabbitMQ has dropped the messages of {APPS}"))
            .advise(
                "A policy with message-ttl, max-length, max-length-bytes, delivery-limit or delayed-retry-min does that. \
                 Last runs and pauses of periodic tasks may be lost while no scheduler runs.",
            );
    }
}

/// RabbitMQ checks its limits before it refuses an exclusive quorum queue.
async fn queue_limit(connection: &dyn Connection) -> Option<String> {
    let name = format!("celeriac.{}", Uuid::new_v4());
    let queues = vec![Queue { kind: QueueKind::Quorum, exclusive: true, ..Queue::new(name) }];
    match connection.declare(&Topology { queues, ..Topology::default() }).await {
        Err(Error::Precondition(reason)) => reason.find("queue limit").map(|at| reason[at..].to_owned()),
        _ => None,
    }
}

async fn has_lost_schedules(connection: &dyn Connection) -> bool {
    for _ in 0..LOOKS.0 {
        if connection.queue_len(APPS).await != Ok(0) {
            return false;
        }
        sleep(LOOKS.1).await;
    }
    true
}
