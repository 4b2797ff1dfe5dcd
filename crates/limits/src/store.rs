//! The store that `celeriac_limits_url` names, or else the broker's server.

#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "sqlite")]
mod sqlite;

mod backend;

use std::sync::Arc;

use celeriac_broker::url::{sanitize, split};
use uuid::Uuid;

pub use self::backend::Error;
use self::backend::{Backend, Sender};
#[cfg(feature = "postgres")]
pub use self::postgres::Target as PostgresTarget;
use crate::exchange::{Exchange, Reply};
use crate::listing::{Listing, Query};

/// Whether this value of `celeriac_limits_url` switches limits off, so that the tasks' options for them are ignored.
pub fn is_off(url: Option<&str>) -> bool {
    url.is_some_and(|url| url.eq_ignore_ascii_case("false"))
}

/// Where limited tasks wait. It connects when it is used, and again after a failure.
#[derive(Clone)]
pub struct Store(Arc<dyn Backend>);

impl Store {
    /// The store at a URL. Fails if the URL is invalid, or this build does not support it.
    pub fn new(url: &str) -> Result<Self, Error> {
        #[cfg(feature = "redis")]
        if celeriac_redis_client::serves(url) {
            return Ok(Store(Arc::new(redis::Redis::new(url, /* is_broker */ false)?)));
        }
        #[cfg(feature = "postgres")]
        if PostgresTarget::serves(url) {
            return Ok(Store(Arc::new(postgres::Postgres::new(url)?)));
        }
        #[cfg(feature = "sqlite")]
        if url.starts_with("sqlite:") {
            return Ok(Store(Arc::new(sqlite::Sqlite::new(url)?)));
        }
        let expected = "expected redis://HOST/DB, postgresql://HOST/DB or sqlite:FILE";
        let reason = match cfg!(all(feature = "postgres", feature = "redis", feature = "sqlite")) {
            true => expected.to_owned(),
            false => format!("{expected}; a Rust program needs the feature redis, postgres or sqlite"),
        };
        Err(Error::new(&sanitize(url, "**"), reason))
    }

    /// The store in the server or the file of a broker; `None` if that cannot be one.
    pub fn of_broker(url: &str) -> Result<Option<Self>, Error> {
        let scheme = url.split(':').next().unwrap_or_default().to_ascii_lowercase();
        match &*scheme {
            "memory" => Store::in_memory().map(Some),
            // Several URLs name separate servers, each with its own counts, unless they are sentinels or a cluster.
            _ if scheme != "sentinel" && !scheme.ends_with("cluster") && split(url).len() > 1 => Ok(None),
            #[cfg(feature = "redis")]
            _ if celeriac_redis_client::serves(url) => {
                Ok(Some(Store(Arc::new(redis::Redis::new(url, /* is_broker */ true)?))))
            }
            #[cfg(feature = "postgres")]
            "postgresql" | "postgres" => Store::new(url).map(Some),
            #[cfg(feature = "sqlite")]
            "sqlite" | "sqla+sqlite" | "sqlalchemy+sqlite" => {
                Ok(Some(Store(Arc::new(sqlite::Sqlite::new(url)?))))
            }
            _ => Ok(None),
        }
    }

    /// A store for a test, which shares nothing with others and follows tokio's clock. Fails without SQLite.
    pub fn in_memory() -> Result<Self, Error> {
        cfg_select! {
            feature = "sqlite" => Ok(Store(Arc::new(sqlite::InMemory::new()?))),
            _ => Err(Error::new("memory://", "limits in memory need the feature sqlite")),
        }
    }

    /// Its URL without passwords.
    pub fn display_url(&self) -> &str {
        self.0.display_url()
    }

    /// A new client. `hostname` is the name of a worker, or empty for an operator.
    pub fn client(&self, hostname: &str) -> Client {
        let id = Uuid::new_v4().simple().to_string();
        Client {
            store: self.clone(),
            sender: Sender { id, hostname: hostname.to_owned(), number: 0, lease: None },
        }
    }

    pub async fn list(&self, query: Query) -> Result<Listing, Error> {
        self.0.list(query).await
    }

    /// The name that a machine uses for its broker in place of `own`, the name that follows from its address.
    pub(crate) async fn adopted(&self, own: &str) -> Result<Option<String>, Error> {
        self.0.adopted(own).await
    }

    /// Records such a name. `broker.rs` explains the names.
    pub(crate) async fn adopt(&self, own: &str, name: &str) -> Result<(), Error> {
        self.0.adopt(own, name).await
    }

    /// The ways in which the server may lose waiting tasks, each with its remedy.
    pub async fn risks(&self) -> Result<Vec<(String, &'static str)>, Error> {
        self.0.risks().await
    }
}

/// A worker or an operator's command that uses the store. It has a lease, and may hold permits.
pub struct Client {
    store: Store,
    sender: Sender,
}

impl Client {
    /// Renews its lease, and carries out a request.
    ///
    /// # Errors
    /// When the store is unavailable. It may have acted all the same, so the next request must list all permits.
    pub async fn exchange(&mut self, request: Exchange) -> Result<Reply, Error> {
        self.sender.number += 1;
        let (sender, leaves) = (self.sender.clone(), request.leaves);
        // The next request repeats the end of the lease, by which the store notices a loss of its data. A client that
        // leaves has no lease any more.
        self.sender.lease.take_if(|_| leaves);
        let reply = self.store.0.exchange(sender, request).await?;
        self.sender.lease = reply.lease.filter(|_| !leaves);
        Ok(reply)
    }
}
