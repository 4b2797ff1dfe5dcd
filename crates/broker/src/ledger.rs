//! Ledgers: small tables in the broker that one process holds at a time. The scheduler keeps its last runs there.
//!
//! The *holder* changes a row together with publishing a message, such as a periodic task. Once another process holds
//! the ledger, the old holder can do neither. A holder that dies, freezes or is cut off loses it within [`TAKEOVER`].

pub mod polled;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::Message;

use crate::{Address, Error};

/// The longest time for which a holder that does not respond keeps a ledger.
pub const TAKEOVER: Duration = Duration::from_secs(6);

/// How long the broker keeps a ledger for [`Purpose::Election`] that nobody holds or waits for.
pub const UNUSED: Duration = Duration::from_secs(3600);

/// The content of a ledger: values by their keys.
pub type Rows = BTreeMap<String, String>;

/// The most [notes](Note) of a ledger. The oldest make room.
pub const MAX_NOTES: usize = 50_000;

/// What any process may leave for the next holder of a ledger. Notes with the same text are one, with the later time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Milliseconds since 1970, below 2^53.
    pub time: i64,
    /// It is not empty.
    pub text: String,
}

/// On which condition a note is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leave {
    Always,
    /// Only if any process has read or left notes of this ledger before. So a client stores a revoke only where workers
    /// look for such notes.
    IfRead,
}

/// What a ledger is for. All users of one name must agree on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The ledger stores data. Processes take turns, so the holder learns when another one waits. The rows stay for
    /// good.
    Storage,
    /// The ledger elects a leader, which holds it for as long as it lives. Any number of others wait at little cost.
    /// The broker deletes it after [`UNUSED`].
    Election,
}

/// A new value for a row, and the message that belongs to it.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    pub key: String,
    /// `None` deletes the row.
    pub value: Option<String>,
    /// The row changes only if the broker accepts this message.
    pub message: Option<(Address, Message)>,
}

impl Change {
    /// Sets or deletes a row, without a message.
    pub fn new(key: impl Into<String>, value: Option<String>) -> Self {
        Change { key: key.into(), value, message: None }
    }

    /// Applies it to a copy of the rows.
    pub fn apply(self, rows: &mut Rows) {
        match self.value {
            Some(value) => rows.insert(self.key, value),
            None => rows.remove(&self.key),
        };
    }
}

/// A ledger that this process holds, from [`Connection::hold`](crate::Connection::hold). Dropping it releases it soon.
#[async_trait]
pub trait Ledger: Send + Sync {
    /// Makes changes with different keys, and returns the outcome of each.
    ///
    /// On Redis, SQLite and in memory, a change and its message are atomic. RabbitMQ confirms the messages first: a
    /// holder that is lost in between leaves messages without their changes, and never the opposite.
    ///
    /// After [`Error::Lost`] a change may or may not have been made, and the ledger is lost. After any other error of
    /// [`Connection::publish`](crate::Connection::publish) that change was not made.
    async fn commit(&self, changes: Vec<Change>) -> Vec<Result<(), Error>>;

    /// Asks the broker whether this process still holds the ledger.
    ///
    /// # Errors
    /// When it does not, or the broker does not answer.
    async fn confirm(&self) -> Result<(), Error>;

    /// Waits until another process waits for a ledger for [`Purpose::Storage`].
    async fn wanted(&self);

    /// Waits until the ledger is lost, and returns the reason.
    async fn lost(&self) -> Error;

    /// Hands the ledger to a process that waits for it.
    async fn release(&self);
}
