//! The ways from one worker to its servers.

use std::sync::Arc;
use std::time::Duration;

use celeriac_testkit::{Proxy, ProxyConnection};

use super::names::{HOST, LIVE};
use super::servers::{Ports, Servers};
use crate::chaos::plan::{Deployment, Kind};

pub struct Network {
    /// One for each node.
    pub broker: Vec<Proxy>,
    pub store: Option<Proxy>,
    host: &'static str,
    spares_store: bool,
}

impl Network {
    /// The workers of a cluster begin with different nodes.
    pub fn new(servers: &Servers, worker: usize, deployment: &Deployment) -> Self {
        let delay = Duration::from_micros(deployment.delay);
        let (Ports { mut broker, store, .. }, proxy) =
            (servers.ports(), |port| Proxy::with_delay(port, delay));
        let first = worker % broker.len().max(1);
        broker.rotate_left(first);
        if deployment.has_fault(Kind::LosePower) || deployment.has_two_hosts {
            // Two ways to one server stand for two nodes.
            broker = broker.repeat(2);
        }
        Network {
            broker: broker.into_iter().map(proxy).collect(),
            store: store.map(proxy),
            host: if deployment.names.is_some() { HOST } else { LIVE },
            spares_store: deployment.spares_store,
        }
    }

    pub fn ports(&self) -> Ports {
        Ports {
            host: self.host,
            broker: self.broker.iter().map(Proxy::port).collect(),
            store: self.store.as_ref().map(Proxy::port),
        }
    }

    /// Those that faults hit.
    pub fn proxies(&self) -> impl Iterator<Item = &Proxy> {
        self.broker.iter().chain(self.store.iter().filter(|_| !self.spares_store))
    }

    pub fn connections(&self) -> Vec<Arc<ProxyConnection>> {
        self.proxies().flat_map(Proxy::connections).collect()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.broker.iter().chain(&self.store).for_each(Proxy::close);
    }
}
