//! What the sessions of only some brokers can do.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::oneshot;

use crate::{Delivery, Error, Prefetch};

/// The consumers of RabbitMQ. The broker pushes messages to each, up to the limit with which it has started.
#[async_trait]
pub trait Credit: Send + Sync {
    /// Replaces the consumer of a queue by one with this limit, or by none. Earlier deliveries do not count for it, and its
    /// own carry this very `queue`. With `drains`, the old one first gets what is in flight.
    async fn renew(&self, queue: Arc<str>, limit: Prefetch, drains: bool) -> Result<(), Error>;

    /// Has a new limit replace no consumer. It applies to later ones, or with `shares` to all queues together. Call it before
    /// the first subscription.
    async fn keep_consumers(&self, shares: bool);

    /// Takes up to so many waiting messages of a queue, whatever the limit is. They are settled like other deliveries.
    async fn fetch(&self, queue: Arc<str>, count: usize) -> Result<Vec<Delivery>, Error>;

    /// Has the requeueing of these deliveries count towards the delivery limit of their queues, because their tasks have failed.
    fn mark_failed(&self, tags: &[u64]);
}

/// A session that takes its messages itself, so it chooses when and which.
pub trait Polling: Send + Sync {
    /// Lets other messages pass a backlog of countdowns. These then wait in their queue for longer, and may
    /// change their order. Call it before the first subscription, and exempt the countdowns that arrive.
    fn pass_countdowns(&self);

    /// Takes no messages while this is on, so that other consumers get those which it returns.
    fn stand_back(&self, is_on: bool);

    /// Has the requeueing of a delivery add this header, instead of marking the message as redelivered. Returns whether
    /// it will.
    fn keep_fresh(&self, tag: u64, header: Option<(&'static str, u32)>) -> bool;
}

/// The deliveries of a session that stay leased to its process after the connection is lost.
pub trait Leases: Send + Sync {
    /// The id that its sender has given the message of a recent delivery. A broker that [may roll back](Self::may_roll_back)
    /// delivers a message again without marking it, and only this tells it from an equal one.
    fn publication(&self, tag: u64) -> Option<String>;

    /// The row of an unsettled delivery. Whoever deletes that while its owner still has it acknowledges the delivery.
    fn held_row(&self, tag: u64) -> Option<HeldRow>;

    /// Whether a restart or a failover may undo what the broker has confirmed.
    fn may_roll_back(&self) -> bool;

    /// Asks, before [`hand_over`](Self::hand_over), which of these deliveries the broker has lost. The transport's next
    /// connection answers. If the channel closes instead, this session has requeued them.
    fn find_vanished(&self, tags: Vec<u64>) -> Option<oneshot::Receiver<Vec<u64>>>;

    /// Has the transport's next connection keep and settle the deliveries of this lost session.
    fn hand_over(&self, unsettled: AskUnsettled);
}

/// The deliveries of a lost session that must not go back to their queues, by their tags.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Unsettled {
    /// Their acknowledgements may not have reached the broker.
    pub acknowledged: Vec<u64>,
    /// The same, but they go back if the server has been replaced: it may lack what their tasks have written.
    pub provisional: Vec<u64>,
    /// Their tasks have failed. They count as provisional if the connection has only fallen silent, and go back otherwise.
    pub failed: Vec<u64>,
    /// Their tasks still run. They are in ascending order.
    pub held: Vec<u64>,
}

/// The row of a delivery in a broker that is a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldRow {
    /// What the server has said of itself and of the database.
    pub database: String,
    /// The broker's schema.
    pub schema: String,
    /// Who has claimed the row.
    pub owner: i64,
    pub id: i64,
}

/// Returns the current [`Unsettled`] deliveries of a lost session.
pub type AskUnsettled = Arc<dyn Fn() -> Unsettled + Send + Sync>;
