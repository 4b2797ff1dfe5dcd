//! The ways from one worker to its servers.

use std::sync::Arc;
use std::time::Duration;

use celeriac_testkit::{Proxy, ProxyConnection};

use super::servers::{Ports, Servers};

pub struct Network {
    /// One for each node.
    pub broker: Vec<Proxy>,
    pub store: Option<Proxy>,
}

impl Network {
    /// The workers of a cluster begin with different nodes.
    pub fn new(servers: &Servers, worker: usize, delay: Duration) -> Self {
        let (Ports { mut broker, store }, proxy) = (servers.ports(), |port| Proxy::with_delay(port, delay));
        let first = worker % broker.len().max(1);
        broker.rotate_left(first);
        Network { broker: broker.into_iter().map(proxy).collect(), store: store.map(proxy) }
    }

    pub fn ports(&self) -> Ports {
        Ports {
            broker: self.broker.iter().map(Proxy::port).collect(),
            store: self.store.as_ref().map(Proxy::port),
        }
    }

    pub fn proxies(&self) -> impl Iterator<Item = &Proxy> {
        self.broker.iter().chain(&self.store)
    }

    /// All open connections, or the one to the broker that a number chooses.
    pub fn connections(&self, choice: Option<usize>) -> Vec<Arc<ProxyConnection>> {
        let Some(choice) = choice else { return self.proxies().flat_map(Proxy::connections).collect() };
        let all: Vec<_> = self.broker.iter().flat_map(Proxy::connections).collect();
        all.get(choice % all.len().max(1)).cloned().into_iter().collect()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.proxies().for_each(Proxy::close);
    }
}
