//! How a server is entered, whatever its address.

use std::time::Duration;

use celeriac_broker::dial::TcpOptions;
use redis::RedisConnectionInfo;

use crate::credentials::Provider;
use crate::tls::Tls;

/// User, password, database and certificates.
#[derive(Debug, Clone, Default)]
pub(crate) struct Access {
    pub login: RedisConnectionInfo,
    /// Replaces user and password of `login`.
    pub provider: Option<Provider>,
    pub tcp: TcpOptions,
    /// The least time for each step after TCP has connected.
    pub handshake_timeout: Duration,
    pub tls: Option<Tls>,
    /// If set, a server that cannot write to this sorted set is refused.
    pub write_probe: Option<String>,
}
