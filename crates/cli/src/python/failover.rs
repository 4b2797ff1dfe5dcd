//! A broker with several addresses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use celeriac::connect;
use celeriac_broker::description::Description;
use celeriac_broker::{Connection, Error, StandardFeature, Transport};
use celeriac_python::report::Broker;
use celeriac_redis::RedisTransport;
use futures_util::future::BoxFuture;

use super::credentials;
pub use super::credentials::AskApp;

type Connecting<'a> = BoxFuture<'a, Result<Arc<dyn Connection>, Error>>;

/// Tries the next address when one cannot be reached or is a replica of Redis, and starts again after the last one.
#[derive(Debug)]
struct Failover {
    all: Vec<Arc<dyn Transport>>,
    current: AtomicUsize,
}

/// Creates the transport of a broker. It does not connect.
///
/// # Errors
/// When a URL is invalid, or its broker is not supported.
pub fn transport(broker: &Broker, ask: &AskApp) -> Result<Arc<dyn Transport>, celeriac::ConfigError> {
    let is_list = !broker.alternatives.is_empty();
    let mut all = broker.urls().map(|url| address(url, is_list, ask)).collect::<Result<Vec<_>, _>>()?;
    if all.len() == 1 {
        return Ok(all.remove(0));
    }
    Ok(Arc::new(Failover { all, current: AtomicUsize::new(0) }))
}

fn address(url: &str, is_in_list: bool, ask: &AskApp) -> Result<Arc<dyn Transport>, celeriac::ConfigError> {
    if !RedisTransport::serves(url) {
        return connect::transport(url);
    }
    let mut redis: RedisTransport = url.parse()?;
    if is_in_list {
        redis = redis.refuse_replicas();
    }
    if let Some(name) = Broker::credential_provider(url) {
        redis = credentials::provide(redis, name, ask.clone());
    }
    Ok(Arc::new(redis))
}

impl Failover {
    fn current(&self) -> &Arc<dyn Transport> {
        &self.all[self.current.load(Ordering::Relaxed) % self.all.len()]
    }

    /// The first connection that opens.
    async fn first(
        &self,
        connect: fn(&dyn Transport) -> Connecting<'_>,
    ) -> Result<Arc<dyn Connection>, Error> {
        let mut tried = 1;
        loop {
            match connect(&**self.current()).await {
                Err(error) if tried < self.all.len() => {
                    tracing::warn!("{}: {error}; trying the next", self.display_url());
                    tried += 1;
                    self.current.fetch_add(1, Ordering::Relaxed);
                }
                // The next call starts with the first address again.
                Err(error) => {
                    self.current.fetch_add(1, Ordering::Relaxed);
                    return Err(error);
                }
                connected => return connected,
            }
        }
    }
}

#[async_trait]
impl Transport for Failover {
    fn name(&self) -> &'static str {
        self.current().name()
    }

    fn display_url(&self) -> String {
        self.current().display_url()
    }

    fn description(&self) -> Option<&'static Description> {
        self.current().description()
    }

    fn supports(&self, capability: StandardFeature) -> bool {
        self.current().supports(capability)
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        self.first(|transport| transport.connect()).await
    }

    async fn connect_for_ledgers(&self) -> Result<Arc<dyn Connection>, Error> {
        self.first(|transport| transport.connect_for_ledgers()).await
    }

    async fn is_reachable(&self) -> bool {
        for transport in &self.all {
            if transport.is_reachable().await {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use celeriac_broker::MemoryTransport;

    use super::*;

    #[tokio::test]
    async fn the_next_address_is_tried() {
        let nobody = connect::transport("amqp://127.0.0.1:1//?connection_timeout=100").unwrap();
        let somebody: Arc<dyn Transport> = Arc::new(MemoryTransport::new());
        let both = Failover { all: vec![nobody.clone(), somebody], current: AtomicUsize::new(0) };
        assert!(both.connect().await.is_ok() && both.name() == "memory");
        let none = Failover { all: vec![nobody.clone(), nobody], current: AtomicUsize::new(0) };
        assert!(none.connect().await.is_err());
        assert_eq!(none.current.load(Ordering::Relaxed), 2);
    }
}
