//! A consumer, as every transport provides it.

use std::sync::Arc;

use async_trait::async_trait;

use crate::parts::{Credit, Leases, Polling};
use crate::{Claim, Error, Prefetch, Settlement, Subscription};

/// A consumer of one or more queues.
///
/// Deliveries come out of the [`Inbox`](crate::Inbox), a channel that was returned with the session. Their tags count
/// up from 1 in the order of delivery, whatever queue they come from. A session that is dropped closes. After its end,
/// each call fails with [`Error::Lost`].
#[async_trait]
pub trait Session: Send + Sync {
    /// Starts to consume a queue. Subscribing again to the same queue has no effect.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::AccessRefused`] when another consumer has the queue exclusively;
    /// [`Error::Unsupported`] for an offset where there are no streams; [`Error::Lost`].
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error>;

    /// Stops consuming a queue. Its unsettled deliveries can still be settled, and a few that were already on
    /// their way may still arrive.
    async fn unsubscribe(&self, queue: &str) -> Result<(), Error>;

    /// Changes the prefetch limit. When it is lowered, a few more deliveries may arrive.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the broker lacks [`Prefetch::Nothing`], [`Error::Lost`].
    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error>;

    /// Whether [`Prefetch::Session`] applies to each queue instead of to all queues together, as on RabbitMQ.
    fn counts_by_queue(&self) -> bool {
        false
    }

    /// Whether a consumed queue is known to count the deliveries of a message, and may drop or dead-letter it after
    /// some. The caller should then prefetch nothing that it may have to requeue.
    fn counts_deliveries(&self) -> bool {
        false
    }

    /// Exempts deliveries from the prefetch limit, such as tasks that wait for their ETA, or ends the
    /// exemption.
    ///
    /// Each change names a queue by the [`Delivery::queue`](crate::Delivery::queue) of these deliveries (the
    /// same `Arc`, not an equal text) and says by how many the number of exempt deliveries grows or shrinks.
    ///
    /// Returns false if the transport does not support this, which is the default. The caller then raises the
    /// prefetch limit instead.
    async fn exempt_from_prefetch(&self, _changes: &[(Arc<str>, isize)]) -> Result<bool, Error> {
        Ok(false)
    }

    /// Settles deliveries in this order, and sends all of them to the broker together.
    ///
    /// A caller must not settle a delivery twice, or a tag that it has not received: the broker may end the
    /// session or its connection for that.
    ///
    /// # Errors
    /// [`Error::Lost`]: deliveries whose settlement did not reach the broker are delivered again, to any
    /// consumer.
    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error>;

    /// A number that grows while the broker works through many settlements. A worker that stops waits as long as it
    /// grows.
    #[doc(hidden)]
    fn progress(&self) -> u64 {
        0
    }

    /// Whether a task that must be acknowledged before it starts waits until [`settle`](Self::settle) returns. True if
    /// that call needs no round trip, and also, despite the name, if it may not write at once, as on PostgreSQL.
    #[doc(hidden)]
    fn settles_without_round_trip(&self) -> bool {
        false
    }

    /// Whether [`settle_within`](Self::settle_within) can pause deliveries by [`Prefetch::Nothing`], although the
    /// transport lacks [`kept_places`](crate::Capabilities::kept_places). The worker can then control exactly how many
    /// it holds.
    #[doc(hidden)]
    fn can_be_exact(&self) -> bool {
        false
    }

    /// Changes the prefetch limit and settles deliveries, so that the freed places are refilled only up to the new
    /// limit.
    ///
    /// # Errors
    /// Those of [`set_prefetch`](Self::set_prefetch) and [`settle`](Self::settle).
    #[doc(hidden)]
    async fn settle_within(&self, settlements: &[Settlement], limit: Prefetch) -> Result<(), Error> {
        self.set_prefetch(limit).await?;
        if settlements.is_empty() { Ok(()) } else { self.settle(settlements).await }
    }

    /// Control over when and which messages the session takes, if it polls for them.
    #[doc(hidden)]
    fn polling(&self) -> Option<&dyn Polling> {
        None
    }

    /// Control over the session's consumers, if the broker pushes messages to each up to a limit, as RabbitMQ does.
    #[doc(hidden)]
    fn credit(&self) -> Option<&dyn Credit> {
        None
    }

    /// The time up to which the broker surely gives these deliveries to nobody else. `None` means that they are safe
    /// until the session reports its loss.
    #[doc(hidden)]
    fn claim(&self) -> Option<Arc<Claim>> {
        None
    }

    /// Access to the leases of its deliveries, if they outlast the connection, so that the next one can settle them.
    #[doc(hidden)]
    fn leases(&self) -> Option<&dyn Leases> {
        None
    }

    /// Stops consuming. Unsettled deliveries return to their queues. Closing it again has no effect.
    async fn close(&self);
}
