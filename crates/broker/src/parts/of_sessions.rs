//! What the sessions of only some brokers can do. A session consumes several queues for a worker, and numbers its
//! deliveries by *tags*. A *countdown* is a task that waits for its ETA.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::oneshot;

use crate::commit::Commits;
use crate::{Delivery, Error, Prefetch};

/// Control over RabbitMQ's consumers. The broker pushes messages to each, up to the prefetch limit with which it
/// started.
#[async_trait]
pub trait Credit: Send + Sync {
    /// Replaces the consumer of a queue by one with this limit, or by none for [`Prefetch::Nothing`]. Earlier
    /// deliveries do not count towards the new limit. The new consumer's deliveries carry this very `Arc`, which tells
    /// them apart. With `drains`, the old consumer first receives the messages that are on their way to it.
    async fn renew(&self, queue: Arc<str>, limit: Prefetch, drains: bool) -> Result<(), Error>;

    /// Stops the session from replacing consumers when its limit changes. A new limit then applies only to later
    /// consumers, or with `shares` to all queues together. Call it before the first subscription.
    async fn keep_consumers(&self, shares: bool);

    /// Takes up to so many waiting messages of a queue, whatever the limit is. They are settled like other deliveries.
    async fn fetch(&self, queue: Arc<str>, count: usize) -> Result<Vec<Delivery>, Error>;

    /// Has the requeueing of these deliveries count towards the delivery limit of their queues, because their tasks have failed.
    fn mark_failed(&self, tags: &[u64]);
}

/// A session that takes its messages itself, so it chooses when and which.
pub trait Polling: Send + Sync {
    /// Lets other messages overtake a long run of countdowns in a queue. The countdowns then stay in their queue for
    /// longer, and may change their order. Call it before the first subscription, and exempt the countdowns that arrive
    /// from the prefetch limit.
    fn pass_countdowns(&self);

    /// Takes no messages while this is on, so that other consumers get the messages that this session requeues.
    fn stand_back(&self, is_on: bool);

    /// Has a later requeueing of this delivery leave the message unmarked instead of marking it as redelivered, and add
    /// the header, if one is given. Returns whether the session will do so.
    fn keep_fresh(&self, tag: u64, header: Option<(&'static str, u32)>) -> bool;
}

/// The deliveries of a session that stay leased to its process after the connection is lost.
pub trait Leases: Send + Sync {
    /// The id that the sender has given to the message of a recent delivery. A broker that [may roll
    /// back](Self::may_roll_back) can deliver a message again without marking it. Only this id tells such a repeat from
    /// a second, equal message.
    fn publication(&self, tag: u64) -> Option<String>;

    /// The database row of an unsettled delivery. Deleting that row while it still has this owner acknowledges the
    /// delivery, so a limit store in the same database can take the task over atomically.
    fn held_row(&self, tag: u64) -> Option<HeldRow>;

    /// What commits the ends of tasks, if this broker's database can have their results too.
    fn commits(&self) -> Option<Arc<dyn Commits>> {
        None
    }

    /// Whether a restart or a failover may undo what the broker has confirmed.
    fn may_roll_back(&self) -> bool;

    /// Asks which of these deliveries the broker has lost. Call it before [`hand_over`](Self::hand_over). The
    /// transport's next connection answers by the returned channel. If that closes instead, this session has requeued
    /// the deliveries.
    fn find_vanished(&self, tags: Vec<u64>) -> Option<oneshot::Receiver<Vec<u64>>>;

    /// Has the transport's next connection keep and settle the deliveries of this lost session.
    fn hand_over(&self, unsettled: AskUnsettled);
}

/// The deliveries of a lost session that must not go back to their queues, by their tags.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Unsettled {
    /// Deliveries that were acknowledged, although that may not have reached the broker.
    pub acknowledged: Vec<u64>,
    /// Like `acknowledged`, but requeued if the server has been replaced, since it may lack what their tasks have
    /// written.
    pub provisional: Vec<u64>,
    /// Deliveries whose tasks have failed. They count as `provisional` if the connection has only fallen silent, and
    /// are requeued otherwise.
    pub failed: Vec<u64>,
    /// Deliveries whose tasks still run, in ascending order.
    pub held: Vec<u64>,
}

/// The row of a delivery in a broker that is a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldRow {
    /// The identity of the server and the database, as the server reports it.
    pub database: String,
    /// The broker's schema.
    pub schema: String,
    /// The id of the connection that has leased the row.
    pub owner: i64,
    pub id: i64,
}

/// Returns the current [`Unsettled`] deliveries of a lost session.
pub type AskUnsettled = Arc<dyn Fn() -> Unsettled + Send + Sync>;
