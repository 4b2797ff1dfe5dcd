//! Reads the URL of an SQLite broker, and opens its file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::description::Description;
use celeriac_broker::url::UrlError;
use celeriac_broker::{BrokerUrl, Connection, Error, Transport};

use crate::connection::SqliteConnection;
use crate::database_file::{DatabaseFile, Synchronous};
use crate::description::DESCRIPTION;
use crate::engine::DatabaseHandle;

/// A broker in an SQLite file.
#[derive(Debug, Clone)]
pub struct SqliteTransport {
    file: DatabaseFile,
}

impl SqliteTransport {
    /// Uses this file. It is created when the first connection opens.
    pub fn open(path: impl Into<PathBuf>) -> Self {
        SqliteTransport { file: DatabaseFile { path: path.into(), synchronous: Synchronous::default() } }
    }

    /// Reads `sqlite:file`, `sqlite:///relative` and `sqlite:////absolute`, also with `sqla+sqlite` as in
    /// Celery. `?synchronous=` selects what a commit waits for.
    ///
    /// # Errors
    /// When the URL names no file or a host, or when `synchronous` is neither `normal` nor `full`.
    pub fn from_url(url: &BrokerUrl) -> Result<Self, UrlError> {
        let fail = |reason: &str| UrlError { url: url.to_string(), reason: reason.to_owned() };
        if !DESCRIPTION.schemes.contains(&url.scheme.as_str()) {
            return Err(fail("its scheme is not sqlite"));
        }
        if !url.host.is_empty() {
            return Err(fail(
                "it must not have a host; use sqlite:///relative/file or sqlite:////absolute/file",
            ));
        }
        if matches!(url.path.as_str(), "" | ":memory:") {
            return Err(fail("it names no file; use memory: for an in-memory broker"));
        }
        let synchronous = match url.parameter("synchronous").map(str::to_ascii_lowercase).as_deref() {
            // By default, only commits that store a persistent message wait for the disk.
            None => Synchronous::Sends,
            Some("normal") => Synchronous::Normal,
            Some("full") => Synchronous::Full,
            Some(_) => return Err(fail("synchronous must be normal or full")),
        };
        Ok(SqliteTransport { file: DatabaseFile { path: PathBuf::from(&url.path), synchronous } })
    }
}

#[async_trait]
impl Transport for SqliteTransport {
    fn name(&self) -> &'static str {
        "sqlite"
    }

    fn display_url(&self) -> String {
        self.file.url()
    }

    fn description(&self) -> Option<&'static Description> {
        Some(&DESCRIPTION)
    }

    /// Never: on SQLite, kombu does not deliver the messages of a dead Celery worker again.
    fn redelivery_delay(&self) -> Duration {
        Duration::MAX
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        Ok(Arc::new(SqliteConnection { engine: Arc::new(DatabaseHandle::open(&self.file).await?) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_with_files_are_read() {
        let read = |url: &str| SqliteTransport::from_url(&BrokerUrl::parse(url).unwrap());
        for (url, path) in [
            ("sqlite:jobs.db", "jobs.db"),
            ("sqlite:///jobs.db?synchronous=normal", "jobs.db"),
            ("sqla+sqlite:////var/jobs.db", "/var/jobs.db"),
        ] {
            assert_eq!(read(url).unwrap().file.path, PathBuf::from(path), "{url}");
        }
        assert_eq!(read("sqlite:x?synchronous=FULL").unwrap().file.synchronous, Synchronous::Full);
        for url in
            ["sqlite:", "sqlite://jobs.db", "sqlite:x?synchronous=off", "amqp:///x", "sqlite:///:memory:"]
        {
            assert!(read(url).is_err(), "{url}");
        }
    }
}
