//! Returns tasks that wait for a slot to their queues, where that does no harm.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Queue, QueueKind, Session};
use celeriac_protocol::Value;
use tokio::time::Instant;

use super::submit::Submitter;
use super::subscribe::can_be_paused;
use super::window::Window;
use crate::acks::SessionAcks;
use crate::broker::topology::TaskQueue;
use crate::request::{RequestInfo, Stage};
use crate::worker::consumer::Consumer;

/// For so long a quorum queue must have had another consumer. It counts one of this worker's until it has stored the last
/// acknowledgement, and a task that comes back to this worker does not return again.
const OTHERS_FOR: Duration = Duration::from_secs(1);

/// Whether the waiting tasks may return. The session must have its exact limit already.
pub(super) async fn are_harmless(
    consumer: &Consumer,
    session: &dyn Session,
    window: &mut Window,
) -> Result<bool, Error> {
    let (others_since, mut needs_others) = (window.others_since.take(), false);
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
        if window.counts_deliveries || queue.queue.kind == QueueKind::Quorum {
            let has_returned = waiting.iter().any(|info| is_in(info, queue) && info.origin.redelivered);
            if has_returned || has_tight_limit(&queue.queue) {
                return Ok(false);
            }
            let own = own_consumers(consumer, queue.name());
            if session.consumers(queue.name()).await?.is_some_and(|all| all <= own) {
                return Ok(false);
            }
            needs_others = true;
        }
    }
    window.others_since = needs_others.then(|| others_since.unwrap_or_else(Instant::now));
    Ok(window.others_since.is_none_or(|since| since.elapsed() >= OTHERS_FOR))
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
}
