//! Returns tasks that wait for a slot to their queues, where that does no harm.

use std::sync::Arc;

use celeriac_broker::{Error, Queue, QueueKind, Session};
use celeriac_protocol::Value;

use super::submit::Submitter;
use super::subscribe::can_be_paused;
use crate::acks::SessionAcks;
use crate::request::{RequestInfo, Stage};
use crate::worker::consumer::Consumer;

/// Whether the waiting tasks may return. The session must have its exact limit already. `counts_deliveries` says that any
/// queue may be a quorum queue.
pub(super) async fn are_harmless(
    consumer: &Consumer,
    session: &dyn Session,
    counts_deliveries: bool,
) -> Result<bool, Error> {
    let waiting = consumer.requests.at(Stage::Reserved);
    for queue in consumer.queues.all() {
        let own: Vec<_> = waiting.iter().filter(|info| *info.origin.queue == *queue.name()).collect();
        if own.is_empty() {
            continue;
        }
        // They would be delivered again at once.
        if session.counts_by_queue() && !can_be_paused(&queue) {
            return Ok(false);
        }
        // A quorum queue may count the return, and put the message at its end.
        if counts_deliveries || queue.queue.kind == QueueKind::Quorum {
            let is_affordable =
                !has_tight_limit(&queue.queue) && !own.iter().any(|info| info.origin.redelivered);
            if !is_affordable || !session.has_other_consumers(queue.name()).await? {
                return Ok(false);
            }
        }
    }
    Ok(!session.counts_deliveries())
}

fn has_tight_limit(queue: &Queue) -> bool {
    queue
        .arguments
        .get("x-delivery-limit")
        .and_then(Value::as_i64)
        .is_some_and(|limit| (0..3).contains(&limit))
}

/// Returns them.
pub(super) fn give_back(consumer: &Consumer, submitter: &Submitter, acks: &SessionAcks) {
    let mut returned = consumer.requests.at(Stage::Reserved);
    acks.gather(|| submitter.discard_ready());
    returned.retain(|info: &Arc<RequestInfo>| info.progress.end().is_some() && !info.is_settled());
    tracing::debug!("{} tasks would wait for a slot, and return to their queues", returned.len());
    if let Some(log) = &consumer.recovery {
        log.note_returned(&returned);
    }
}
