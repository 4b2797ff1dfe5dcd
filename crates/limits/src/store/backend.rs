//! What each kind of store implements.

use async_trait::async_trait;
use serde::Serialize;

use crate::exchange::{Exchange, Reply};
use crate::listing::{Listing, Query};

/// For how many seconds a store remembers an adopted name (see [`Backend::adopted`]).
#[cfg(any(feature = "postgres", feature = "redis", feature = "sqlite"))]
pub(super) const ADOPTION: f64 = 30.0 * 86_400.0;

/// The URL of a store without its passwords, and why it cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{url}: {reason}")]
pub struct Error {
    url: String,
    reason: String,
}

impl Error {
    pub(super) fn new(url: &str, reason: impl ToString) -> Self {
        Error { url: url.to_owned(), reason: reason.to_string() }
    }
}

/// The client that sends an exchange, which is one atomic request to the limit store.
#[derive(Clone, Serialize)]
pub(super) struct Sender {
    pub id: String,
    pub hostname: String,
    /// Counts the sender's exchanges, so that the store can ignore one that arrives after a later one.
    pub number: u64,
    /// The end of its lease according to the last reply. If the store has an earlier end, the store has lost data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<f64>,
}

#[async_trait]
pub(super) trait Backend: Send + Sync {
    fn display_url(&self) -> &str;

    async fn exchange(&self, sender: Sender, request: Exchange) -> Result<Reply, Error>;

    async fn list(&self, query: Query) -> Result<Listing, Error>;

    /// Stored tasks carry a name of their broker. For a broker at `localhost`, a machine may adopt an existing name in
    /// place of `own`, which follows from its hostname. This returns the adopted name.
    async fn adopted(&self, own: &str) -> Result<Option<String>, Error>;

    /// Remembers that name for `ADOPTION` seconds.
    async fn adopt(&self, own: &str, name: &str) -> Result<(), Error>;

    /// The settings by which the server may lose waiting tasks, each with its remedy.
    async fn risks(&self) -> Result<Vec<(String, &'static str)>, Error> {
        Ok(Vec::new())
    }
}
