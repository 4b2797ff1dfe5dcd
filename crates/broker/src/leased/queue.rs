//! What a transport implements for a broker that leases its messages, such as SQS. A *session* is the shared code that
//! consumes these queues for a worker. It *releases* a message by ending its lease, so that the broker delivers it
//! again.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{mpsc, watch};

use crate::{Envelope, Error};

/// The queues of a broker.
#[async_trait]
pub trait LeasedQueues: Send + Sync {
    /// Finds a queue that a session is about to consume.
    ///
    /// # Errors
    /// Those of [`Session::subscribe`](crate::Session::subscribe).
    async fn open(&self, name: &str) -> Result<Arc<dyn LeasedQueue>, Error>;
}

/// A queue that a session consumes.
///
/// Leases outlive network failures, so each method retries for a limited time. [`Error::NotFound`] means that
/// the queue was deleted. Any other error ends the connection. An expired receipt is no error.
#[async_trait]
pub trait LeasedQueue: Send + Sync {
    /// The limits of this queue. They are read again after each `receive`.
    fn limits(&self) -> QueueLimits;

    /// Whether it may harm a message to be released, for example because the broker counts its deliveries and moves it
    /// to a dead-letter queue after some. A session then keeps the messages that exceed its prefetch count.
    fn counts_deliveries(&self) -> bool {
        true
    }

    /// The group of a message, if the broker keeps the order within groups. A session delivers one message of a
    /// group at a time, and releases the later ones unless that one is acknowledged.
    fn group(&self, _message: &Leased) -> Option<String> {
        None
    }

    /// Waits for messages, and passes them to [`Demand::supply`]. It may return without any, but is then
    /// called again at once.
    async fn receive(&self, demand: &Demand) -> Result<(), Error>;

    /// Deletes messages.
    async fn delete(&self, receipts: &[String]) -> Result<(), Error>;

    /// Gives up messages that the consumer has rejected. By default they are deleted.
    async fn reject(&self, receipts: &[String]) -> Result<(), Error> {
        self.delete(receipts).await
    }

    /// Whether a session keeps the leases of rejected messages until it unsubscribes, instead of calling `reject`.
    fn holds_rejected(&self) -> bool {
        false
    }

    /// Makes leases end at `lease` from now. Zero returns the messages to the queue.
    async fn extend(&self, receipts: &[String], lease: Duration) -> Result<(), Error>;

    /// Called when the session has unsubscribed or closed. Its deliveries may still be settled afterwards.
    async fn unsubscribed(&self) {}
}

/// The limits of a queue. Each number is at least 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueLimits {
    /// How long a received message is hidden.
    pub lease: Duration,
    /// The most messages that one `receive` asks for.
    pub receive_batch: usize,
    /// The same for a session without a prefetch limit.
    pub unlimited_batch: usize,
    /// The most calls of `receive` at a time. An empty queue has one.
    pub receivers: usize,
    /// The most receipts in one `delete` or `extend`.
    pub settle_batch: usize,
    /// The most calls of `delete` and `extend` at a time.
    pub settlers: usize,
}

/// A received message.
#[derive(Debug)]
pub struct Leased {
    /// The broker's id of the message, which is the same in each delivery.
    pub id: String,
    /// Identifies this delivery to the broker.
    pub receipt: String,
    /// The message.
    pub envelope: Envelope,
}

/// A session's request for messages.
#[derive(Debug)]
pub struct Demand {
    pub(super) id: DemandId,
    pub(super) count: usize,
    pub(super) supplies: mpsc::UnboundedSender<(DemandId, Vec<Leased>)>,
    pub(super) withdrawn: watch::Receiver<bool>,
}

/// Identifies a demand in its session, by the key of its queue and a number of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DemandId {
    pub source: u64,
    pub number: u64,
}

impl Demand {
    /// How many messages the session has room for; at least 1.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Passes messages to the session. It keeps or releases those that it has no room for.
    pub fn supply(&self, messages: Vec<Leased>) {
        if !messages.is_empty() {
            // Without a session the leases expire.
            let _ = self.supplies.send((self.id, messages));
        }
    }

    /// Waits until the session needs no more messages. A request that may have leased some should still be
    /// completed: they would stay hidden otherwise.
    pub async fn withdrawn(&self) {
        let _ = self.withdrawn.clone().wait_for(|withdrawn| *withdrawn).await;
    }
}
