//! The changes in memory that follow from a transaction. The database thread applies them after the commit.

use celeriac_broker::Prefetch;

use crate::lease::{FetchedMessage, Source};

pub(crate) enum Effect {
    /// A queue may have messages to deliver.
    Ready,
    /// Something expires at this time, in milliseconds since the epoch.
    Due(i64),
    /// A session has subscribed to a queue.
    Subscribed { session: u64, source: Source },
    /// A session has unsubscribed from a queue.
    Unsubscribed { session: u64, queue_id: i64 },
    /// A queue that a session consumes was deleted.
    Cancelled { session: u64, queue_id: i64 },
    /// A session has another prefetch limit.
    Prefetch { session: u64, prefetch: Prefetch },
    /// A session has settled deliveries.
    Settled { session: u64, tags: Vec<u64> },
    /// Messages were fetched for a session.
    Fetched { session: u64, source: Source, messages: Vec<FetchedMessage> },
    /// A session has ended.
    Closed { session: u64 },
}
