//! Asks the broker for the lengths of the consumed queues.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::metrics::Exposition;
use crate::shared::Consumer;

/// The most queues that are reported: remote control can add any number.
const MAX_QUEUES: usize = 100;
/// How long a scrape waits for the broker.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Lets one scrape ask at a time, so that requests do not pile up before a broker that hangs.
#[derive(Default)]
pub(super) struct QueueLengths(Arc<Mutex<()>>);

impl QueueLengths {
    /// Writes the gauge of each queue. An unknown length is left out: an autoscaler would take zero for an empty queue.
    pub(super) async fn write(&self, out: &mut Exposition, consumer: &Consumer) {
        let lengths = tokio::time::timeout(TIMEOUT, self.ask(consumer)).await;
        out.gauge(
            "celeriac_queue_messages",
            "Messages waiting in the broker and in the limit store, excluding those that workers hold.",
        );
        for (queue, length) in lengths.ok().flatten().unwrap_or_default() {
            let limited = consumer.limiter.as_ref().map_or(0, |limiter| limiter.waiting_in(&queue));
            out.sample(&[("queue", &queue)], length + limited);
        }
    }

    async fn ask(&self, consumer: &Consumer) -> Option<Vec<(String, u64)>> {
        let turn = self.0.clone().lock_owned().await;
        let connection = consumer.connection().ok()?;
        let names: BTreeSet<_> =
            consumer.queues.lock().iter().take(MAX_QUEUES).map(|queue| queue.name().to_owned()).collect();
        // A spawned task holds the lock until the broker answers, even after the scrape has timed out.
        let asking = tokio::spawn(async move {
            let _turn = turn;
            let mut lengths = Vec::new();
            for name in names {
                if let Ok(length) = connection.queue_len(&name).await {
                    lengths.push((name, length));
                }
            }
            lengths
        });
        asking.await.ok()
    }
}
