//! What the connections of only some brokers can do.
//!
//! Methods that declare have the errors of [`declare`](crate::Connection::declare), others that write have those of
//! [`publish`](crate::Connection::publish), and notes and labels may be [`Error::AccessRefused`].

use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::Message;

use super::records::TaskRecords;
use crate::ledger::{Leave, Note};
use crate::revocation::Stamp;
use crate::{Binding, Error, Exchange, ExchangeKind, Queue, SharedPrefetch};

/// The error of a broker without [`Notes`]. It reads "the broker's transport cannot keep revokes".
pub const NO_NOTES: Error = Error::Unsupported { transport: "broker's", what: "keep revokes" };
/// The error of a broker without [`Labels`].
pub const NO_LABELS: Error = Error::Unsupported { transport: "broker's", what: "keep a label" };

/// The messages of a queue that wait in the broker for their ETA.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Countdowns {
    pub count: u64,
    /// The messages that are due first, in that order.
    pub first: Vec<Message>,
}

/// The tasks in PostgreSQL. They wait there for their ETA, and the broker flags those that are revoked.
#[async_trait]
pub trait TaskRows: Send + Sync {
    /// What a result store in the same schema has recorded.
    fn records(&self) -> &dyn TaskRecords;

    /// Counts the tasks of a queue that wait for their ETA, and returns up to `limit` of them.
    async fn countdowns(&self, queue: &str, limit: usize) -> Result<Countdowns, Error>;

    /// Whether a task with this id waits for its ETA, in any queue.
    async fn has_countdown(&self, task_id: &str) -> Result<bool, Error>;

    /// For `lifetime`, has the broker flag the tasks with these ids or stamped headers as revoked when it delivers
    /// them.
    async fn revoke(&self, ids: &[String], stamps: &[Stamp], lifetime: Duration) -> Result<(), Error>;

    /// Ends the revokes of these ids. The empty id stands for all.
    async fn undo_revoke(&self, ids: &[String]) -> Result<(), Error>;
}

/// What only a server of AMQP has.
#[async_trait]
pub trait Amqp: Send + Sync {
    /// Lets the exchange `to` get all messages of the fanout `from`.
    async fn bind_exchange(&self, from: &str, to: &str) -> Result<(), Error>;

    /// Stops delayed messages with the keys of these bindings from reaching their exchanges. Keys match by pattern,
    /// so a fanout exchange may also get the delayed tasks of another queue, which then run twice. Call it after
    /// [`declare_delayed`](crate::Connection::declare_delayed).
    async fn unbind_delayed(&self, bindings: &[Binding]) -> Result<(), Error>;

    /// Whether the broker can apply one prefetch count to all consumers of a channel together.
    fn shares_prefetch(&self) -> SharedPrefetch;

    /// Whether the broker promises that a new prefetch count leaves the running consumers as they are. If not, the new
    /// count may apply to them too, so the worker cannot give each consumer a count of its own.
    fn keeps_consumer_limits(&self) -> bool;

    /// Whether a queue that is declared without a type is a classic one. Its virtual host may have another default.
    async fn is_classic(&self, queue: &Queue) -> Result<bool, Error>;
}

/// The notes at ledgers, on a broker whose ledgers anybody can [read](crate::Connection::peek).
#[async_trait]
pub trait Notes: Send + Sync {
    /// Leaves a note at a ledger, whoever holds it. `when` says: always, or only if the ledger's notes are in use.
    async fn leave_note(&self, ledger: &str, note: &Note, when: Leave) -> Result<(), Error>;

    /// The notes of a ledger, oldest first.
    async fn notes(&self, ledger: &str) -> Result<Vec<Note>, Error>;

    /// Removes these notes, except those that were left again with a later time.
    async fn remove_notes(&self, ledger: &str, notes: &[Note]) -> Result<(), Error>;
}

/// Detects that a restart or a failover has rolled a broker back, so that it may have lost confirmed messages.
#[async_trait]
pub trait Marks: Send + Sync {
    /// Leaves a token that a restart of the broker erases, and returns it. `None` is for a broker that has no
    /// token to give. Redis and PostgreSQL always have one.
    async fn mark(&self) -> Result<Option<String>, Error>;

    /// Whether the broker still has a [`mark`](Self::mark).
    async fn has_mark(&self, mark: &str) -> Result<bool, Error>;

    /// Stores a counter under this name for a day, and returns its previous value. An outdated value shows a rollback.
    /// This counter has nothing to do with [`Stamp`], a task's stamped header.
    async fn stamp(&self, name: &str, number: u64) -> Result<Option<u64>, Error>;
}

/// Labels are names that a client leaves on a broker. Other clients recognize the broker by them, whatever its address.
#[async_trait]
pub trait Labels: Send + Sync {
    /// Leaves a name for good.
    async fn set_label(&self, name: &str) -> Result<(), Error>;

    /// Whether the broker has a [label](Self::set_label).
    async fn has_label(&self, name: &str) -> Result<bool, Error>;
}

/// The form of a label on a broker that stores exchanges. No policy deletes these.
pub fn label_exchange(name: &str) -> Exchange {
    Exchange::new(format!("celeriac.broker.{name}"), ExchangeKind::Direct)
}
