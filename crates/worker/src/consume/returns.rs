//! Returns tasks that wait for a slot to their queues, where that does no harm.

use std::collections::HashSet;
use std::sync::Arc;

use celeriac_broker::{Error, Queue, QueueKind, Session};
use celeriac_protocol::Value;

use super::submit::Submitter;
use super::subscribe::can_be_paused;
use crate::acks::SessionAcks;
use crate::broker::topology::TaskQueue;
use crate::request::{RequestInfo, Stage};
use crate::worker::consumer::Consumer;

/// Whether the waiting tasks may return. The session must have its exact limit already. `counts_deliveries` says that any
/// queue may be a quorum queue.
pub(super) async fn are_harmless(
    consumer: &Consumer,
    session: &dyn Session,
    counts_deliveries: bool,
) -> Result<bool, Error> {
    let (waiting, queues) = (consumer.requests.at(Stage::Reserved), consumer.queues.all());
    let is_in = |info: &RequestInfo, queue: &TaskQueue| *info.origin.queue == *queue.name();
    // A task would lose the turn that its ETA or its rate limit has given it, and a queue that is not consumed may be gone.
    let must_stay = |info: &Arc<RequestInfo>| {
        let has_rate = !consumer.settings.disable_rate_limits && info.task.rate().is_some();
        has_rate || info.headers.eta.is_some() || !queues.iter().any(|queue| is_in(info, queue))
    };
    if session.counts_deliveries() || waiting.iter().any(must_stay) {
        return Ok(false);
    }
    for queue in queues.iter().filter(|queue| waiting.iter().any(|info| is_in(info, queue))) {
        // They would be delivered again at once.
        if session.counts_by_queue() && !can_be_paused(queue) {
            return Ok(false);
        }
        // A quorum queue may count the return, and put the message at its end.
        if counts_deliveries || queue.queue.kind == QueueKind::Quorum {
            let has_returned = waiting.iter().any(|info| is_in(info, queue) && info.origin.redelivered);
            if has_returned || has_tight_limit(&queue.queue) {
                return Ok(false);
            }
            let own = own_consumers(consumer, queue.name());
            if session.consumers(queue.name()).await?.is_some_and(|all| all <= own) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// A quorum queue counts a cancelled consumer until its deliveries are settled. Each has its own copy of the queue's name.
fn own_consumers(consumer: &Consumer, queue: &str) -> usize {
    let held = [Stage::Scheduled, Stage::Reserved, Stage::Active].map(|stage| consumer.requests.at(stage));
    let unsettled = held.iter().flatten().filter(|info| *info.origin.queue == *queue && !info.is_settled());
    unsettled.map(|info| Arc::as_ptr(&info.origin.queue).addr()).collect::<HashSet<_>>().len()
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
