//! The login, TLS and socket options for a server. They hold for whichever address sentinels or a cluster name.

use std::time::Duration;

use celeriac_broker::dial::TcpOptions;
use redis::RedisConnectionInfo;

use crate::credentials::Provider;
use crate::tls::Tls;

#[derive(Debug, Clone, Default)]
pub(crate) struct Access {
    pub login: RedisConnectionInfo,
    /// Replaces user and password of `login`.
    pub provider: Option<Provider>,
    pub tcp: TcpOptions,
    /// The least time for each step after TCP has connected.
    pub handshake_timeout: Duration,
    pub tls: Option<Tls>,
    /// The host of a cluster's URL. A hosted one may name its nodes by address, and have a certificate only for this.
    pub alias: Option<String>,
    /// A sorted set on which a harmless write is tried after connecting, in order to refuse read-only replicas.
    pub write_probe: Option<String>,
}
