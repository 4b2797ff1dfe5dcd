//! The open transaction of a caller, in which a broker that is a database stores messages.

use async_trait::async_trait;
use celeriac_protocol::Message;

use crate::{Address, Error, Topology};

/// The error of a caller's database driver.
pub type DriverError = Box<dyn std::error::Error + Send + Sync>;

/// A task's message that is to be stored in the caller's transaction.
pub struct Joining {
    pub address: Address,
    pub message: Message,
    /// The queue, exchange and binding that the sender declares for it. The transaction's snapshot may not show them
    /// yet.
    pub declared: Option<Topology>,
}

/// A transaction of any driver.
#[async_trait]
pub trait CallerTransaction: Send {
    /// Runs a statement with a `text` and a `bytea` as its parameters, and returns its one value.
    async fn query(&mut self, sql: &str, text: &str, bytes: &[u8]) -> Result<String, DriverError>;
}

/// Why messages were not stored in a transaction. The transaction stays usable, except after `Statement`.
#[derive(Debug)]
pub enum JoinError {
    /// The broker's own connection has failed, or the broker refuses a message.
    Broker(Error),
    /// The transaction cannot hold messages, for this reason.
    Unsuitable(String),
    /// The transaction's snapshot shows no queue for a task at this exchange.
    OldSnapshot(String),
    /// A statement in the transaction has failed.
    Statement(DriverError),
}

impl From<Error> for JoinError {
    fn from(error: Error) -> Self {
        JoinError::Broker(error)
    }
}

/// The error of every other broker.
pub fn unsupported(transport: &'static str) -> Error {
    Error::Unsupported { transport, what: "send in a transaction, which needs PostgreSQL as the broker" }
}
