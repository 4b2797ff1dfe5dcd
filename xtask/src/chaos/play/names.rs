//! The host name by which workers reach their servers, if a deployment has trouble with names.

use std::time::Duration;

use celeriac_testkit::{DeadAddress, Proxy, Resolver};

use crate::chaos::plan::Names;

pub const HOST: &str = "servers.test";
pub const LIVE: &str = "127.0.0.1";
const DEAD: &str = "127.0.0.2";
/// glibc asks again 5 s after a lost query.
const SLOW: Duration = Duration::from_millis(5100);

pub struct NameServer {
    pub resolver: Resolver,
    trouble: Names,
    _dead: Vec<DeadAddress>,
}

impl NameServer {
    pub fn start<'a>(trouble: Names, proxies: impl Iterator<Item = &'a Proxy>) -> Self {
        let dead = proxies.map(|proxy| DeadAddress::bind(DEAD, proxy.port())).collect();
        let server = NameServer { resolver: Resolver::build(), trouble, _dead: dead };
        server.heal();
        server
    }

    pub fn spoil(&self) {
        match self.trouble {
            Names::Slow => self.resolver.set(HOST, SLOW, &[LIVE]),
            Names::DeadFirst => self.resolver.set(HOST, Duration::ZERO, &[DEAD, LIVE]),
        }
    }

    pub fn heal(&self) {
        self.resolver.set(HOST, Duration::ZERO, &[LIVE]);
    }
}
