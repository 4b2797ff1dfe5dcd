//! What each kind of store implements.

use async_trait::async_trait;
use serde::Serialize;

use crate::exchange::{Exchange, Reply};
use crate::listing::{Listing, Query};

/// For how many seconds a store remembers the name that a machine has adopted.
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

/// Who sends an exchange.
#[derive(Clone, Serialize)]
pub(super) struct Sender {
    pub id: String,
    pub hostname: String,
    /// Counts the sender's exchanges.
    pub number: u64,
    /// The end of its lease by the last reply. A store that is behind that has lost data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<f64>,
}

#[async_trait]
pub(super) trait Backend: Send + Sync {
    fn display_url(&self) -> &str;

    async fn exchange(&self, sender: Sender, request: Exchange) -> Result<Reply, Error>;

    async fn list(&self, query: Query) -> Result<Listing, Error>;

    /// The name of a broker that a machine has adopted in place of `own`.
    async fn adopted(&self, own: &str) -> Result<Option<String>, Error>;

    /// Remembers that name for `ADOPTION` seconds.
    async fn adopt(&self, own: &str, name: &str) -> Result<(), Error>;

    async fn risks(&self) -> Result<Vec<(String, &'static str)>, Error> {
        Ok(Vec::new())
    }
}
