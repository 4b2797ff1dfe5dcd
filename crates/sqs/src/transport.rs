//! Reads the URL of SQS. A connection only checks that there are credentials and that SQS responds.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::description::Description;
use celeriac_broker::leased::Routes;
use celeriac_broker::url::UrlError;
use celeriac_broker::{BrokerUrl, Connection, Error, LeaseTerms, StandardFeature, Transport};
use tokio::sync::{Mutex, OnceCell};

use crate::connection::{IO, NAME, SqsConnection};
use crate::description::DESCRIPTION;
use crate::directory::Directory;
use crate::error::RequestError;
use crate::options::Options;

/// Amazon SQS: `sqs://[KEY:SECRET@][HOST:PORT][?OPTION=VALUE&...]`.
#[derive(Clone)]
pub struct SqsTransport {
    options: Arc<Options>,
    /// Finds and creates queues. The first connection loads it, and all share its credentials and sockets.
    directory: Arc<OnceCell<Arc<Directory>>>,
    /// The exchanges and bindings that this program has declared, since SQS has none.
    routes: Arc<Mutex<Routes>>,
}

impl SqsTransport {
    /// Reads the URL. It does not connect.
    ///
    /// # Errors
    /// When an option is unknown or has an invalid value.
    pub fn new(url: BrokerUrl) -> Result<Self, UrlError> {
        let options = Options::parse(&url).map_err(|reason| UrlError { url: url.to_string(), reason })?;
        Ok(SqsTransport { options: Arc::new(options), directory: Arc::default(), routes: Arc::default() })
    }

    async fn reach(&self) -> Result<Arc<Directory>, RequestError> {
        let load = || async { Directory::load(self.options.clone()).await.map(Arc::new) };
        let directory = self.directory.get_or_try_init(load).await?;
        directory.probe().await?;
        Ok(directory.clone())
    }
}

#[async_trait]
impl Transport for SqsTransport {
    fn name(&self) -> &'static str {
        NAME
    }

    fn queue_prefix(&self) -> &str {
        &self.options.prefix
    }

    fn display_url(&self) -> String {
        self.options.display_url.clone()
    }

    fn description(&self) -> Option<&'static Description> {
        Some(&DESCRIPTION)
    }

    fn supports(&self, feature: StandardFeature) -> bool {
        !DESCRIPTION.lacks.contains(&feature)
            && (feature != StandardFeature::LargeMessages || self.options.bucket.is_some())
    }

    /// The longest visibility timeout of the consumed queues, or the configured one while none is known (0).
    fn visibility_timeout(&self) -> Option<Duration> {
        let known = self.directory.get().map(|directory| directory.longest_timeout.load(Ordering::Relaxed));
        let seconds = known.filter(|seconds| *seconds > 0).unwrap_or(self.options.visibility_timeout);
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        let (transport, broker) = (self.clone(), self.display_url());
        match IO.run(async move { Ok(transport.reach().await) }).await? {
            Ok(directory) => Ok(Arc::new(SqsConnection::new(directory, self.routes.clone())?)),
            Err(RequestError::Unavailable(reason)) => Err(Error::Connect { broker, reason }),
            Err(error) => Err(Error::AccessRefused { broker, reason: error.to_string() }),
        }
    }

    /// Connects a worker. Its `terms`, such as whether it renews leases, apply to the queues that it opens from now on.
    async fn connect_for_tasks(&self, terms: LeaseTerms) -> Result<Arc<dyn Connection>, Error> {
        let connection = self.connect().await?;
        if let Some(directory) = self.directory.get() {
            directory.set_terms(terms);
        }
        Ok(connection)
    }
}

impl fmt::Debug for SqsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SqsTransport({})", self.options.display_url)
    }
}
