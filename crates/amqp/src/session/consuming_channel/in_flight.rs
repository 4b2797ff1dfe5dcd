//! Lets deliveries arrive before their consumer is cancelled.
//!
//! A quorum queue takes back what is in flight to a cancelled consumer, counts that as a delivery, and may put it at its end.
//! A consumer whose credit is spent has nothing in flight. Nor has one whose queue is empty, unless a message is published
//! at that moment.

use std::time::{Duration, Instant};

use celeriac_broker::Error;

use super::super::consumers::Consumer;
use super::ConsumingChannel;

/// The time between two counts of a queue.
const RECOUNT: Duration = Duration::from_millis(50);

impl ConsumingChannel {
    /// The longest wait for one change of the limit. A queue that is so slow also delays the cancellation itself.
    pub(super) const MAX_WAIT: Duration = Duration::from_secs(15);

    /// Waits until the chosen consumers of these queues have nothing in flight. The caller must settle nothing meanwhile.
    pub(super) async fn wait_for_in_flight(
        &self,
        queues: &[String],
        is_chosen: impl Fn(&Consumer) -> bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        let chosen: Vec<_> = {
            let consumed = self.queues.lock();
            let running = queues.iter().filter_map(|queue| consumed.get(queue)).flat_map(|all| all.running());
            running.filter(|one| is_chosen(one)).map(|one| (one.queue.clone(), one.credit.clone())).collect()
        };
        for (queue, credit) in chosen {
            while credit.left() > 0 && Instant::now() < deadline && !self.is_empty(&queue).await? {
                let _ = tokio::time::timeout(RECOUNT, credit.until_spent()).await;
            }
        }
        Ok(())
    }

    /// A quorum queue that is too busy to count reports neither messages nor consumers.
    async fn is_empty(&self, consumed: &str) -> Result<bool, Error> {
        let counts = self.count(consumed).await?;
        Ok(counts.messages == 0 && counts.consumers > 0)
    }
}
