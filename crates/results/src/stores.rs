//! The list of all result stores, with their URLs and features. [`ResultStore`] describes how to add one.

mod disabled;
#[cfg(test)]
mod example;
mod memory;
#[cfg(feature = "postgres")]
mod orm;
#[cfg(feature = "postgres")]
mod postgresql;
#[cfg(feature = "redis")]
mod redis;
mod rpc;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod shared;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::sync::Arc;

use celeriac_broker::{BrokerUrl, PublisherConnection};

pub use self::disabled::DisabledStore;
pub use self::memory::MemoryStore;
#[cfg(feature = "redis")]
pub use self::redis::RedisStore;
pub use self::rpc::RpcStore;
#[cfg(feature = "sqlite")]
pub use self::sqlite::SqliteStore;
use crate::custom::{self, scheme};
use crate::{Error, ResultStore, Settings};

#[cfg(not(feature = "postgres"))]
const NEEDS_POSTGRES: &str = "results in PostgreSQL need the feature `postgres` of celeriac";

/// All stores of this build. A program can [register](crate::register) others.
const STORES: &[Entry] = &[
    Entry {
        urls: &["rpc://"],
        accepts: |url| scheme(url) == "rpc",
        open: |source| {
            let url = source.parse_url()?;
            let reason = "it sends results through the broker, but no broker is configured".to_owned();
            let publisher = source.publisher.ok_or_else(|| Error::Url { url: url.to_string(), reason })?;
            Ok(Arc::new(RpcStore::new(publisher, source.settings)))
        },
    },
    #[cfg(feature = "redis")]
    Entry {
        urls: &[
            "redis://",
            #[cfg(feature = "redis-tls")]
            "rediss://",
            "redis+socket://",
            "sentinel://",
            "rediscluster://",
        ],
        accepts: celeriac_redis_client::serves,
        open: |source| Ok(Arc::new(RedisStore::parse(source.url, source.settings)?)),
    },
    #[cfg(feature = "sqlite")]
    Entry {
        urls: &["sqlite:"],
        // `file:` is how SQLite itself names a database.
        accepts: |url| matches!(&*scheme(url), "sqlite" | "file"),
        open: |source| Ok(Arc::new(SqliteStore::open(&source.parse_url()?, source.settings)?)),
    },
    Entry {
        urls: &[
            #[cfg(feature = "postgres")]
            "postgresql://",
        ],
        accepts: |url| matches!(scheme(url).split('+').next(), Some("postgresql" | "postgres")),
        #[cfg(feature = "postgres")]
        open: |source| {
            Ok(Arc::new(postgresql::PostgresqlStore::open(&source.parse_libpq_url()?, source.settings)?))
        },
        #[cfg(not(feature = "postgres"))]
        open: |source| source.refuse(NEEDS_POSTGRES),
    },
    Entry {
        urls: &[
            #[cfg(feature = "postgres")]
            "django-db+postgresql://",
            #[cfg(feature = "postgres")]
            "db+postgresql://",
        ],
        // SQLAlchemy's URLs may name Python's driver as a third word, as in `db+postgresql+psycopg`.
        accepts: |url| {
            let scheme = scheme(url);
            matches!(
                scheme.split('+').collect::<Vec<_>>()[..],
                ["django-db" | "db", "postgresql" | "postgres"] | ["db", "postgresql" | "postgres", _]
            )
        },
        #[cfg(feature = "postgres")]
        open: |source| Ok(Arc::new(orm::OrmStore::open(&source.parse_libpq_url()?, source.settings)?)),
        #[cfg(not(feature = "postgres"))]
        open: |source| source.refuse(NEEDS_POSTGRES),
    },
    // Plain `django-db` is accepted only to explain which URL to use instead.
    Entry {
        urls: &[],
        accepts: |url| scheme(url) == "django-db",
        open: |source| {
            source.refuse(
                "a Rust program cannot read Django's settings; name the database as in \
                 django-db+postgresql://user:password@host:port/database",
            )
        },
    },
    Entry {
        urls: &["memory://"],
        accepts: |url| matches!(&*scheme(url), "memory" | "cache+memory"),
        open: |source| {
            let url = source.parse_url()?;
            let name = if url.host.is_empty() { &url.path } else { &url.host };
            Ok(Arc::new(MemoryStore::named(name, source.settings)))
        },
    },
    Entry {
        urls: &["disabled://"],
        accepts: |url| scheme(url) == "disabled",
        open: |source| {
            source.parse_url()?;
            Ok(Arc::new(DisabledStore))
        },
    },
];

struct Entry {
    /// The beginnings of its URLs, for error messages.
    urls: &'static [&'static str],
    accepts: fn(&str) -> bool,
    open: fn(Source<'_>) -> Result<Arc<dyn ResultStore>, Error>,
}

struct Source<'a> {
    url: &'a str,
    settings: Settings,
    publisher: Option<Arc<PublisherConnection>>,
}

impl Source<'_> {
    fn parse_url(&self) -> Result<BrokerUrl, Error> {
        BrokerUrl::parse(self.url).map_err(|error| Error::Url { url: error.url, reason: error.reason })
    }

    #[cfg(feature = "postgres")]
    fn parse_libpq_url(&self) -> Result<BrokerUrl, Error> {
        celeriac_postgres_client::parse_url(self.url)
            .map_err(|error| Error::Url { url: error.url, reason: error.reason })
    }

    fn refuse(&self, reason: &str) -> Result<Arc<dyn ResultStore>, Error> {
        Err(Error::Url { url: self.parse_url()?.to_string(), reason: reason.to_owned() })
    }
}

/// Opens the store of a URL (`result_backend`). An empty URL means no store. Only SQLite opens its file here;
/// all other stores connect when they are first used. The rpc store sends its replies over `publisher`.
///
/// # Errors
/// [`Error::Url`] when the URL is invalid or no store accepts it, [`Error::Unavailable`] when an SQLite file
/// cannot be opened.
pub fn open(
    url: &str,
    settings: Settings,
    publisher: Option<Arc<PublisherConnection>>,
) -> Result<Arc<dyn ResultStore>, Error> {
    if url.is_empty() {
        return Ok(Arc::new(DisabledStore));
    }
    // Celery also accepts plain names: `rpc`, `redis`.
    let url = if url.contains(':') { url.to_owned() } else { format!("{url}://") };
    if let Some(open) = custom::opener(&scheme(&url)) {
        return open(&url, settings);
    }
    let source = Source { url: &url, settings, publisher };
    if let Some(entry) = STORES.iter().find(|entry| (entry.accepts)(&url)) {
        return (entry.open)(source);
    }
    let urls = STORES.iter().flat_map(|entry| entry.urls).map(|url| (*url).to_owned());
    let urls: Vec<_> = urls.chain(custom::urls()).collect();
    source.refuse(&format!("there is no such result store; use one of {}", urls.join(", ")))
}
