//! One unregistered task that waits for a worker which knows it: how long it has waited, and whether it may return to its queue.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{ExchangeKind, QueueKind, Session};
use tokio::time::Instant;

use crate::acks::AckHandle;
use crate::broker::topology::TaskQueue;
use crate::consume::queue_types::drops_messages;
use crate::request::{Request, RequestInfo, UNKNOWN_SINCE, Unregistered, delivery_count};
use crate::shared::Consumer;

/// RabbitMQ drops a message of a quorum queue after so many returns, unless the queue or a policy says otherwise.
const DELIVERY_LIMIT: i64 = 20;

pub(in crate::consume) struct Unknown {
    pub info: Arc<RequestInfo>,
    pub ack: AckHandle,
    /// How long it may wait in all.
    pub(super) limit: Duration,
    /// When it has arrived here, and how long it had waited by then.
    arrival: Instant,
    before: Duration,
    /// The value for its header [`UNKNOWN_SINCE`], which tells the next worker how long it has waited; see [`stamp`].
    stamp: u32,
    /// Whether its queue could drop it if it returned.
    is_fragile: bool,
    /// Counts the task in the worker's statistics until it is dropped.
    _counted: Unregistered,
}

impl Unknown {
    pub(in crate::consume) fn new(consumer: &Consumer, info: Arc<RequestInfo>, ack: AckHandle) -> Self {
        let queue = consumer.queues.lock().iter().find(|queue| *queue.name() == *info.origin.queue).cloned();
        let queue = queue.filter(|queue| ack.is_from_broker() && can_wait_in(queue, returns(&info)));
        let limit = queue.as_ref().map_or(Duration::ZERO, |_| consumer.app.policy.wait_for_unknown);
        let now = consumer.producer.now().timestamp() as u32;
        let found = info.headers.other.get(UNKNOWN_SINCE).and_then(|stamp| stamp.as_i64()?.try_into().ok());
        let (stamp, before) = stamp(found, now, info.headers.retries);
        Unknown {
            is_fragile: consumer.broker.transport.capabilities().expiry
                && queue.as_ref().is_some_and(drops_messages),
            _counted: consumer.requests.count_unregistered(&info.origin.queue),
            info,
            ack,
            limit,
            arrival: Instant::now(),
            before,
            stamp,
        }
    }

    pub(in crate::consume) fn may_wait(&self) -> bool {
        !self.limit.is_zero()
    }

    pub(in crate::consume) fn into_request(self, consumer: &Consumer) -> Box<Request> {
        Request::new(self.info.clone(), self.ack, consumer.requests.list(&self.info))
    }

    /// Notes that it had waited at least so long before this delivery.
    pub(super) fn has_waited(&mut self, time: Duration) {
        self.before = self.before.max(time);
    }

    pub(super) fn waited(&self) -> Duration {
        self.before.saturating_add(self.arrival.elapsed())
    }

    pub(super) fn left(&self) -> Duration {
        self.limit.saturating_sub(self.waited())
    }

    /// Whether it may go back to its queue, where a worker that knows it can find it. Otherwise it stays here until its wait is
    /// over or the worker stops, because the broker could drop it.
    pub(super) fn may_return(&self, session: &dyn Session) -> bool {
        let is_past_half = self.waited() >= self.left();
        // A RabbitMQ policy can lower the delivery limit without the worker knowing. So a message with one counted
        // return goes back only once more, in the second half of its wait.
        let has_return_left = match returns(&self.info) {
            ..=0 => true,
            1 => is_past_half,
            _ => false,
        };
        has_return_left && !self.is_fragile && !session.counts_deliveries()
    }

    /// Requeues the message. Where the broker can, it gets the stamp instead of the flag `redelivered`.
    /// That needs a message that is certainly still this worker's (`is_claimed`).
    pub(super) fn put_back(mut self, session: &dyn Session) {
        if let Some(tag) = self.ack.tag().filter(|_| self.ack.is_claimed())
            && let Some(polling) = session.polling()
        {
            polling.keep_fresh(tag, Some((UNKNOWN_SINCE, self.stamp)));
        }
        self.ack.put_back();
    }
}

/// How often a quorum queue has taken its message back.
fn returns(info: &RequestInfo) -> i64 {
    delivery_count(&info.headers.other).filter(|_| info.origin.redelivered).unwrap_or(0)
}

/// Whether waiting makes sense in this queue: another worker can get the message, the queue does not drop it, and no
/// other task is stuck behind it, as in a FIFO queue of SQS.
fn can_wait_in(task_queue: &TaskQueue, returns: i64) -> bool {
    let TaskQueue { queue, exchange, .. } = task_queue;
    let limit = task_queue.delivery_limit().unwrap_or(DELIVERY_LIMIT);
    // Other workers have got a broadcast or the message of a stream already.
    let is_shared = exchange.kind != ExchangeKind::Fanout && queue.kind != QueueKind::Stream;
    // A delivery limit from 0 to `returns` is used up. A negative one means no limit.
    let would_be_dropped = queue.exclusive || queue.auto_delete || (0..=returns).contains(&limit);
    is_shared && !would_be_dropped && !queue.name.ends_with(".fifo")
}

/// Returns the value for [`UNKNOWN_SINCE`], and how long the task has waited by the value `found` in its message.
///
/// A requeued message can get only one number. Its lowest byte has the task's retries, because a retry inherits all
/// headers and must start a new wait. The other three have the second after the first delivery, which wraps around in
/// 194 days.
fn stamp(found: Option<u32>, now: u32, retries: u32) -> (u32, Duration) {
    let at = |second: u32| second << 8 | retries & 0xff;
    match found.filter(|found| found & 0xff == retries & 0xff) {
        // A time in the future comes from another machine's clock.
        Some(found) => (found, Duration::from_secs((at(now).wrapping_sub(found) as i32 >> 8).max(0) as u64)),
        None => (at(now.wrapping_add(1)), Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_shows_the_wait_of_its_own_attempt() {
        let first = (7 << 24) - 5;
        let (found, _) = stamp(None, first, 1);
        let seconds = |now, retries| stamp(Some(found), now, retries).1.as_secs();
        assert_eq!([seconds(first + 601, 1), seconds(first - 9, 1), seconds(first + 601, 2)], [600, 0, 0]);
    }
}
