//! The transport: reads the URLs of one Redis, and opens connections to it.

use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::description::Description;
use celeriac_broker::url::UrlError;
use celeriac_broker::{Connection, Error, LeaseTerms, Transport};
use celeriac_redis_client::{Credentials, Dialect, Target, Urls};
use tokio::sync::watch;

use crate::connection::RedisConnection;
use crate::description::{DESCRIPTION, SENTINEL, TAKEN};
use crate::endpoint::{Endpoint, LostOwner, LostSession};
use crate::io::IO;
use crate::keys::Keys;
use crate::options::Options;
use crate::owner::sweeper::CELERY_INTERVAL;
use crate::pulse::polling_interval;

/// How long connecting, and then the answer, may take in a check whether the server is back.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// A Redis server, the master behind sentinels, or a cluster.
#[derive(Debug, Clone)]
pub struct RedisTransport {
    pub(crate) endpoint: Endpoint,
}

impl RedisTransport {
    /// Takes user and password from `ask` instead of the URL, like kombu's `credential_provider`. It is called for
    /// each new connection, and for open ones after [`Credentials::renew_after`]. It may take 30 s. If it fails, or
    /// Redis refuses its answer, connecting fails with [`Error::Connect`], which a worker retries.
    ///
    /// ```
    /// use celeriac_redis::{Credentials, RedisTransport};
    ///
    /// let transport: RedisTransport = "redis://localhost/0".parse()?;
    /// let transport = transport.credential_provider(|| async {
    ///     Ok(Credentials::new(Some("worker".to_owned()), std::fs::read_to_string("/run/token")?))
    /// });
    /// # Ok::<(), celeriac_broker::url::UrlError>(())
    /// ```
    #[must_use]
    pub fn credential_provider<Answer>(mut self, ask: impl Fn() -> Answer + Send + Sync + 'static) -> Self
    where
        Answer:
            Future<Output = Result<Credentials, Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        self.endpoint.target = self.endpoint.target.credential_provider(ask);
        self
    }

    /// Makes connecting fail on a read-only replica, so that a caller with several URLs tries the next.
    #[must_use]
    pub fn refuse_replicas(mut self) -> Self {
        self.endpoint.target = self.endpoint.target.refuse_replicas(self.endpoint.keys.unacked_index());
        self
    }

    /// Whether the scheme of a URL, or of the first of several, is one of this transport.
    pub fn serves(url: &str) -> bool {
        celeriac_redis_client::serves(url)
    }
}

/// The addresses of one broker, which a worker tries in turn.
#[derive(Debug, Default)]
pub struct AddressList {
    lost_owners: watch::Sender<Vec<LostOwner>>,
    lost_sessions: Arc<Mutex<Vec<LostSession>>>,
}

impl AddressList {
    /// Adds a transport as one of the addresses. It then refuses replicas, and its connections clean up after a lost
    /// connection to any of the addresses.
    pub fn add(&self, mut transport: RedisTransport) -> RedisTransport {
        transport.endpoint.lost_owners = self.lost_owners.clone();
        transport.endpoint.lost_sessions = self.lost_sessions.clone();
        transport.endpoint.retries_moved = Arc::new(true.into());
        transport.refuse_replicas()
    }
}

/// Reads `redis://user:password@host:port/database`, `rediss://` (feature `tls`), `redis+socket:///path` and `unix:///path` with
/// `?virtual_host=database`, or several URLs of one Redis ([`Urls::parse`]). `options.rs` has the parameters.
impl FromStr for RedisTransport {
    type Err = UrlError;

    fn from_str(urls: &str) -> Result<Self, UrlError> {
        let urls = &Urls::parse(urls)?;
        let mut options = Options::read(&urls.first).map_err(|reason| urls.error(reason))?;
        let target = Target::read(urls, Dialect::Kombu, Some(&options.global_keyprefix))?;
        // `python_credentials` names a Python app's credential provider, and is read by the messenger.
        target.warn_of_unread(urls, &[&TAKEN[..], &SENTINEL, &["python_credentials"]].concat());
        target.prefix().clone_into(&mut options.global_keyprefix);
        let keys = Arc::new(Keys::new(options, target.database(), target.is_sentinel()));
        let (logged, retries_moved, lost_owners, lost_sessions, terms) = Default::default();
        let polling_interval = polling_interval(&urls.first);
        let endpoint = Endpoint {
            target,
            keys,
            logged,
            retries_moved,
            lost_owners,
            lost_sessions,
            terms,
            polling_interval,
        };
        Ok(RedisTransport { endpoint })
    }
}

#[async_trait]
impl Transport for RedisTransport {
    fn name(&self) -> &'static str {
        "redis"
    }

    fn queue_prefix(&self) -> &str {
        self.endpoint.target.prefix()
    }

    fn display_url(&self) -> String {
        self.endpoint.target.display_url().to_owned()
    }

    fn description(&self) -> Option<&'static Description> {
        Some(&DESCRIPTION)
    }

    fn redelivery_delay(&self) -> Duration {
        self.endpoint.keys.options.visibility_timeout
    }

    fn visibility_timeout(&self) -> Option<Duration> {
        Some(self.redelivery_delay())
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        Ok(Arc::new(RedisConnection::open(&self.endpoint).await?))
    }

    /// Connects for a worker. `lost_after` becomes the silence after which other workers requeue its messages.
    async fn connect_for_tasks(&self, mut terms: LeaseTerms) -> Result<Arc<dyn Connection>, Error> {
        let timeout = self.endpoint.keys.options.visibility_timeout;
        terms.lost_after = match terms {
            // A dead worker's messages return early. Celery's workers take them after the visibility timeout anyway.
            LeaseTerms { returns_early: true, lost_after, .. } => lost_after.min(timeout),
            // A living worker keeps its messages, and a dead one's return after the visibility timeout.
            LeaseTerms { renews: true, .. } => timeout,
            // As with Celery, they return at the first periodic check after the timeout, and must not do so sooner.
            _ => timeout.saturating_add(CELERY_INTERVAL),
        };
        Ok(Arc::new(RedisConnection::open(&Endpoint { terms: Some(terms), ..self.endpoint.clone() }).await?))
    }

    async fn is_reachable(&self) -> bool {
        let target = self.endpoint.target.clone();
        IO.run(async move { Ok(target.is_reachable(READY_TIMEOUT).await) }).await.unwrap_or(false)
    }
}
