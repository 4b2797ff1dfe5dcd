//! Tasks that RabbitMQ holds until their ETA: native delayed delivery for quorum queues
//! (`celery/app/base.py`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_broker::{Address, Capabilities, Error, PublisherConnection, Queue, QueueKind, delayed};
use celeriac_protocol::TaskMessage;
use chrono::Utc;

use crate::request::forget_delay;

/// The time that may have passed since the countdown of a call began. Delays are rounded down to two seconds,
/// so the broker would otherwise hold such a call for two seconds less.
const SLACK: Duration = Duration::from_millis(50);

/// Whether and how the broker delays the tasks of a producer.
pub(super) struct Delays {
    /// The type of the queues that hold delayed tasks.
    pub(super) kind: QueueKind,
    /// Whether the broker supports it and has not refused it.
    possible: AtomicBool,
}

/// The address that delivers a task to a queue after a delay.
pub(super) struct Delayed {
    queue: Queue,
    address: Address,
}

impl Delays {
    pub(super) fn new(capabilities: Capabilities) -> Self {
        Delays { kind: QueueKind::Quorum, possible: AtomicBool::new(capabilities.quorum_queues) }
    }

    /// Prepares a task to wait for its ETA in the broker, and returns its address for that. `None` if a worker is to
    /// hold it instead. Only quorum queues need the delay, since workers can prefetch any number of tasks from other
    /// queues.
    pub(super) fn of(&self, queue: &Queue, task: &mut TaskMessage) -> Option<Delayed> {
        let eta = task.headers.eta.filter(|_| queue.kind == QueueKind::Quorum)?;
        let delay = (eta - Utc::now()).to_std().ok().filter(|_| self.possible.load(Ordering::Relaxed))?;
        let address = delayed::address(&queue.name, delay + SLACK)?;
        // A time to live would end the delay. The worker checks `expires`.
        task.properties.expiration = None;
        forget_delay(&mut task.headers.other); // with the headers of an earlier delay, RabbitMQ may drop it
        Some(Delayed { queue: queue.clone(), address })
    }

    /// Declares what a delayed message needs, and returns its address. `None` if the broker refuses that: the
    /// worker then holds the task.
    pub(super) async fn address<'a>(
        &self,
        publisher: &PublisherConnection,
        delayed: &'a Delayed,
    ) -> Result<Option<&'a Address>, Error> {
        if !self.possible.load(Ordering::Relaxed) {
            return Ok(None);
        }
        match publisher.declare_delayed(self.kind, &delayed.queue).await {
            Ok(()) => Ok(Some(&delayed.address)),
            Err(error) if error.is_recoverable() => Err(error),
            Err(error) => {
                tracing::warn!(
                    "Cannot use native delayed delivery, so workers hold tasks until their ETA: {error}"
                );
                self.possible.store(false, Ordering::Relaxed);
                Ok(None)
            }
        }
    }
}
