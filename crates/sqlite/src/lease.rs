//! Data that the sessions and the transactions of a connection share.

use std::cell::Cell;
use std::sync::Arc;

/// A queue that a session consumes.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    pub queue: Arc<str>,
    pub queue_id: i64,
    pub no_ack: bool,
    /// Whether the queue orders messages by priority.
    pub priorities: bool,
    /// In a backlog of countdowns, whether these come first in the next fetch.
    pub is_countdowns_turn: Cell<bool>,
}

/// A message that this connection holds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease {
    pub message: i64,
    pub queue_id: i64,
}

/// A message that was fetched for a session.
pub(crate) struct FetchedMessage {
    /// `None` for a subscription without acknowledgements.
    pub lease: Option<Lease>,
    pub payload: Vec<u8>,
    pub redelivered: bool,
    /// Its ETA in milliseconds since the epoch, if that is distant.
    pub due: Option<i64>,
}
