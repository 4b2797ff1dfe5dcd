//! What RabbitMQ's limits and policies do to the queues of celeriac. AMQP shows neither, so this looks for their effects.

use std::time::Duration;

use celeriac_broker::{Connection, Error, Queue, QueueKind, Topology};
use celeriac_worker::failed;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::findings::About;
use super::uses::Use;

/// The queue that lists the apps with a scheduler. It is empty only while a process reads it, or if a policy clears it.
const APPS: &str = "celeriac.ledger.beat.apps";
/// How often that queue must be found empty to blame a policy, and the pause in between. A reader takes milliseconds.
const LOOKS: (usize, Duration) = (10, Duration::from_millis(200));

/// Warns if no further queue can be created, or if a policy drops celeriac's messages. Each probe may take `limit`.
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

/// RabbitMQ's reason if it has reached its limit of queues. The probe declares an exclusive quorum queue, which is
/// always refused and so creates nothing. RabbitMQ checks its limits first.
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
