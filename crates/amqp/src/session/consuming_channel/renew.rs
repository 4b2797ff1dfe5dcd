//! Replaces the consumer of a queue in one round trip, because a running consumer cannot change its prefetch limit.
//!
//! The old one ends first, because a broker may limit the consumers of a channel. Only a queue that may be deleted with
//! its last consumer has both for a moment. A consumer's *credit* is the number of messages that the broker may still
//! send it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_broker::Error;
use futures_util::future::{OptionFuture, join};

use super::super::credit::Credit;
use super::ConsumingChannel;

/// The time between two counts of a queue's messages while `drain` waits.
const RECOUNT: Duration = Duration::from_millis(50);
/// The longest time that `drain` waits. A queue that is so slow also delays the cancellation.
const MAX_WAIT: Duration = Duration::from_secs(15);

impl ConsumingChannel {
    /// Replaces the consumer of a queue by one with this `limit`, or by none. With `drains`, the old one first receives
    /// the messages that are on their way to it.
    pub(crate) async fn renew(&self, queue: Arc<str>, limit: Option<u16>, drains: bool) -> Result<(), Error> {
        let mut limits = self.limits.lock().await;
        let old = {
            let mut queues = self.queues.lock();
            let Some(consumers) = queues.get_mut(&*queue) else { return Ok(()) };
            // From now on, only this method starts consumers of this queue.
            consumers.is_renewed = true;
            if !consumers.is_wanted {
                return Ok(());
            }
            consumers.first()
        };
        // A settlement would give the old consumer new credit, so settlements wait until the requests are sent.
        let settling = self.settling.lock().await;
        if let Some((_, credit)) = old.as_ref().filter(|_| drains) {
            self.drain(&queue, credit).await?;
        }
        // `replacing` sends its requests when it is first polled, so the lock can go after one yield.
        let sent = async {
            tokio::task::yield_now().await;
            drop(settling);
        };
        let end = async {
            OptionFuture::from(old.as_ref().map(|(tag, _)| self.cancel(&queue, tag))).await.transpose()
        };
        let start = async {
            OptionFuture::from(limit.map(|limit| self.start(&mut limits, queue.clone(), limit)))
                .await
                .transpose()
        };
        let replacing = async {
            match self.declared.outlives_consumers(&queue) {
                true => join(end, start).await,
                false => (start.await, end.await),
            }
        };
        let ((first, second), ()) = join(replacing, sent).await;
        first.and(second).map(drop)
    }

    /// Waits until no message is in flight to the old consumer. A quorum queue would take such a message back, count
    /// that as a delivery, and perhaps move it to the end of the queue. Nothing is in flight once the credit is spent,
    /// or once the queue is empty, unless a message is published at that moment.
    async fn drain(&self, queue: &str, credit: &Credit) -> Result<(), Error> {
        let deadline = Instant::now() + MAX_WAIT;
        while credit.left() > 0 && Instant::now() < deadline {
            let found = self.ask("queue.declare", async |channel| channel.count(queue).await).await?;
            // A queue that is too busy to count reports neither messages nor consumers.
            if found.messages == 0 && found.consumers > 0 {
                break;
            }
            let _ = tokio::time::timeout(RECOUNT, credit.until_spent()).await;
        }
        Ok(())
    }
}
