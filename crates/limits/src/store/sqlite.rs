//! The store in an SQLite file, for the workers of one machine. Each request is one transaction.

mod exchange;
mod lanes;
mod list;
mod memory;
mod passing;
mod permits;
mod rates;
mod schema;
mod sources;
mod unique;

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use celeriac_broker::BrokerUrl;
use celeriac_broker::lock::lock;
use celeriac_broker::url::UrlError;
use rusqlite::Connection;

pub(super) use self::memory::InMemory;
use self::schema::{Clock, Statements, wall};
use super::backend::{ADOPTION, Backend, Error, Sender};
use crate::exchange::{Exchange, Reply};
use crate::listing::{Listing, Query};

pub(super) struct Sqlite {
    url: String,
    path: PathBuf,
    /// The value of `PRAGMA synchronous`.
    synchronous: &'static str,
    /// Its value for a request with *offers*, tasks to store. The broker forgets them, so a power cut must not undo it.
    with_offers: &'static str,
    connection: Arc<Mutex<Option<Open>>>,
}

/// A connection, and the inode of its file.
type Open = (Connection, Option<u64>);

impl Sqlite {
    pub(super) fn new(url: &str) -> Result<Self, Error> {
        let url = BrokerUrl::parse(url).map_err(|UrlError { url, reason }| Error::new(&url, reason))?;
        if url.path.is_empty() || url.path == ":memory:" {
            return Err(Error::new(&url.to_string(), "it names no file; use sqlite:limits.db"));
        }
        let given = url.parameter("synchronous").map(str::to_ascii_lowercase);
        Ok(Sqlite {
            url: url.to_string(),
            path: PathBuf::from(&url.path),
            synchronous: if given.as_deref() == Some("full") { "FULL" } else { "NORMAL" },
            with_offers: if matches!(given.as_deref(), Some("normal" | "off")) { "NORMAL" } else { "FULL" },
            connection: Arc::default(),
        })
    }

    /// Whether the file has the tables. An unreadable file counts as having them, so that using it reports the error.
    async fn exists(&self) -> bool {
        let (shared, path) = (self.connection.clone(), self.path.clone());
        let looking = tokio::task::spawn_blocking(move || {
            let is_open = || lock(&shared).is_some();
            path.exists() && (is_open() || schema::is_installed(&path).unwrap_or(true))
        });
        looking.await.unwrap_or(true)
    }

    /// Runs `work` on a thread that may block. The file is opened anew after a failure, and when its inode has changed:
    /// a connection to a deleted or replaced file would go on storing tasks that no other process sees.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let (shared, path, synchronous) = (self.connection.clone(), self.path.clone(), self.synchronous);
        let working = tokio::task::spawn_blocking(move || {
            let mut shared = lock(&shared);
            let inode = || path.metadata().ok().map(|file| file.ino());
            let (mut connection, opened) = match shared.take().filter(|(_, opened)| *opened == inode()) {
                Some(open) => open,
                None => (schema::open(&path, synchronous)?, inode()),
            };
            let outcome = work(&mut connection).map_err(|error| error.to_string())?;
            *shared = Some((connection, opened));
            Ok(outcome)
        });
        let outcome = working.await.unwrap_or_else(|error| Err(error.to_string()));
        outcome.map_err(|reason: String| Error::new(&self.url, reason))
    }
}

#[async_trait]
impl Backend for Sqlite {
    fn display_url(&self) -> &str {
        &self.url
    }

    async fn exchange(&self, sender: Sender, request: Exchange) -> Result<Reply, Error> {
        let synchronous = if request.offers.is_empty() { self.synchronous } else { self.with_offers };
        self.with(move |connection| {
            connection.pragma_update(None, "synchronous", synchronous)?;
            exchange::run(connection, &wall, &sender, request)
        })
        .await
    }

    /// Stored tasks carry a name of their broker. This returns the name that a machine has adopted in place of `own`,
    /// which follows from its hostname. The table's columns are `own`, `name`, and `kept`, when the row expires.
    async fn adopted(&self, own: &str) -> Result<Option<String>, Error> {
        if !self.exists().await {
            return Ok(None);
        }
        let own = own.to_owned();
        self.with(move |db| db.value("SELECT name FROM celeriac_limit_adopted WHERE own = ?1", [own])).await
    }

    async fn adopt(&self, own: &str, name: &str) -> Result<(), Error> {
        let (own, name) = (own.to_owned(), name.to_owned());
        self.with(move |db| {
            let now = Clock::read(db, wall())?.now;
            db.change("DELETE FROM celeriac_limit_adopted WHERE kept < ?1", [now])?;
            let sql = "INSERT OR REPLACE INTO celeriac_limit_adopted VALUES (?1, ?2, ?3)";
            db.change(sql, (own, name, now + ADOPTION)).map(drop)
        })
        .await
    }

    async fn list(&self, query: Query) -> Result<Listing, Error> {
        // An operator must not create a file that the workers' user cannot write, nor tables in that of a broker.
        if !self.exists().await {
            let missing =
                self.path.parent().filter(|folder| !folder.as_os_str().is_empty() && !folder.is_dir());
            let Some(folder) = missing else { return Ok(Listing::default()) };
            return Err(Error::new(&self.url, format!("the folder {} does not exist", folder.display())));
        }
        self.with(move |connection| list::run(connection, wall(), &query)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Keys, Offer, Source};

    fn offer() -> Offer {
        Offer {
            id: "a".to_owned(),
            delivery: "a".to_owned(),
            is_redelivered: false,
            task_id: "a".to_owned(),
            source: Source { queue: "celery".to_owned(), task: "sync".to_owned(), tag: None },
            keys: Keys::of_source("celery", "sync"),
            rank: 0,
            expires_in: None,
            parent: None,
            age: 0.0,
            due: None,
            overrides: None,
            follows: None,
            row: None,
            message: "{}".into(),
        }
    }

    #[tokio::test]
    async fn only_exchanges_with_offers_are_synced_and_a_reader_adds_no_tables() {
        let folder = std::env::temp_dir().join(format!("celeriac-synced-{}", uuid::Uuid::new_v4()));
        std::fs::create_dir(&folder).unwrap();
        // SQLite's numbers for NORMAL and FULL are 1 and 2.
        for (name, query, expected) in [("a", "", [2, 1]), ("b", "normal", [1, 1]), ("c", "full", [2, 2])] {
            let path = folder.join(name);
            Connection::open(&path).unwrap().execute_batch("CREATE TABLE of_broker (id)").unwrap();
            let store = Sqlite::new(&format!("sqlite:///{}?synchronous={query}", path.display())).unwrap();
            store.list(Query::default()).await.unwrap();
            assert!(!schema::is_installed(&path).unwrap());
            for (number, (offers, expected)) in (1..).zip([vec![offer()], vec![]].into_iter().zip(expected)) {
                let sender = Sender { id: "a".to_owned(), hostname: "a".to_owned(), number, lease: None };
                store.exchange(sender, Exchange { offers, ..Exchange::default() }).await.unwrap();
                let mode = store.with(|db| db.value::<u8>("PRAGMA synchronous", [])).await.unwrap();
                assert_eq!(mode, Some(expected), "{query}");
            }
        }
        std::fs::remove_dir_all(folder).unwrap();
    }
}
