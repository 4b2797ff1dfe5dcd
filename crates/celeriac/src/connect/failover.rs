//! A broker with several addresses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::commit::Batch;
use celeriac_broker::description::{Description, Quirks};
use celeriac_broker::transaction::{CallerTransaction, JoinError, Joining};
use celeriac_broker::{Capabilities, Connection, Error, StandardFeature, Transport};
use futures_util::future::BoxFuture;

type Connecting<'a> = BoxFuture<'a, Result<Arc<dyn Connection>, Error>>;

/// Tries the next address when one cannot be reached or is a replica of Redis, and starts again after the last one.
#[derive(Debug)]
struct Failover {
    all: Vec<Arc<dyn Transport>>,
    current: AtomicUsize,
}

/// One transport for the addresses of a broker, in their order.
pub fn failover(first: Arc<dyn Transport>, others: Vec<Arc<dyn Transport>>) -> Arc<dyn Transport> {
    if others.is_empty() {
        return first;
    }
    Arc::new(Failover { all: [first].into_iter().chain(others).collect(), current: AtomicUsize::new(0) })
}

impl Failover {
    fn current(&self) -> &Arc<dyn Transport> {
        &self.all[self.current.load(Ordering::Relaxed)]
    }

    /// Tries each address once, from the current one on, and returns the first connection that opens. The call has an
    /// index of its own, so that concurrent calls, which also advance `current`, do not make it skip an address.
    async fn first(
        &self,
        connect: impl Fn(&dyn Transport) -> Connecting<'_>,
    ) -> Result<Arc<dyn Connection>, Error> {
        let (first, count) = (self.current.load(Ordering::Relaxed), self.all.len());
        let mut index = first;
        loop {
            let error = match connect(&*self.all[index]).await {
                Ok(connection) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok(connection);
                }
                Err(error) => error,
            };
            let next = (index + 1) % count;
            let _ = self.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
            if next == first {
                return Err(error);
            }
            tracing::warn!("{}: {error}; trying the next", self.all[index].display_url());
            index = next;
        }
    }
}

#[async_trait]
impl Transport for Failover {
    fn name(&self) -> &'static str {
        self.current().name()
    }

    fn queue_prefix(&self) -> &str {
        self.current().queue_prefix()
    }

    fn display_url(&self) -> String {
        self.current().display_url()
    }

    fn description(&self) -> Option<&'static Description> {
        self.current().description()
    }

    fn quirks(&self) -> Quirks {
        self.current().quirks()
    }

    fn capabilities(&self) -> Capabilities {
        self.current().capabilities()
    }

    fn supports(&self, capability: StandardFeature) -> bool {
        self.current().supports(capability)
    }

    fn visibility_timeout(&self) -> Option<Duration> {
        self.current().visibility_timeout()
    }

    fn redelivery_delay(&self) -> Duration {
        self.current().redelivery_delay()
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        self.first(|transport| transport.connect()).await
    }

    async fn connect_for_tasks(
        &self,
        terms: celeriac_broker::LeaseTerms,
    ) -> Result<Arc<dyn Connection>, Error> {
        self.first(|transport| transport.connect_for_tasks(terms)).await
    }

    async fn connect_for_ledgers(&self) -> Result<Arc<dyn Connection>, Error> {
        self.first(|transport| transport.connect_for_ledgers()).await
    }

    async fn publish_in(
        &self,
        transaction: &mut dyn CallerTransaction,
        tasks: &[Joining],
        writes: &Batch,
    ) -> Result<(), JoinError> {
        self.current().publish_in(transaction, tasks, writes).await
    }

    /// Moves on to the next address if the current one is `display_url`, which has gone silent.
    fn avoid(&self, display_url: &str) {
        let next = |index: usize| {
            (self.all[index].display_url() == display_url).then_some((index + 1) % self.all.len())
        };
        let _ = self.current.try_update(Ordering::Relaxed, Ordering::Relaxed, next); // fails if another is current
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

#[cfg(all(test, feature = "amqp"))]
mod tests {
    use celeriac_broker::{BrokerUrl, MemoryTransport};

    use super::*;

    #[tokio::test]
    async fn each_caller_tries_the_next_address() {
        let url = BrokerUrl::parse("amqp://127.0.0.1:1//?connection_timeout=100").unwrap();
        let nobody: Arc<dyn Transport> = Arc::new(celeriac_amqp::AmqpTransport::new(url).unwrap());
        let somebody: Arc<dyn Transport> = Arc::new(MemoryTransport::new());
        let both = Failover { all: vec![nobody.clone(), somebody], current: AtomicUsize::new(0) };
        let (one, other) = tokio::join!(both.connect(), both.connect());
        assert!(one.is_ok() && other.is_ok() && both.name() == "memory");
        let none = Failover { all: vec![nobody.clone(), nobody], current: AtomicUsize::new(0) };
        assert!(none.connect().await.is_err());
        assert_eq!(none.current.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_silent_address_comes_last_however_often_it_is_reported() {
        let at = |port: u16| -> Arc<dyn Transport> {
            let url = BrokerUrl::parse(&format!("amqp://127.0.0.1:{port}//")).unwrap();
            Arc::new(celeriac_amqp::AmqpTransport::new(url).unwrap())
        };
        let all = failover(at(1), vec![at(2), at(3)]);
        (0..2).for_each(|_| all.avoid(&at(1).display_url()));
        assert_eq!(all.display_url(), at(2).display_url());
    }
}
