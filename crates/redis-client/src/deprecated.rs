//! What earlier versions offered, and celeriac itself no longer uses.

use std::time::Duration;

use redis::{Client, ConnectionAddr, IntoConnectionInfo, RedisResult};

use crate::server::{Address, Server};
use crate::target::Target;

impl Target {
    /// A client of the redis crate for the [`server`](Self::server). It asks no credential provider. Its TLS is that
    /// of rustls, with `ssl_cert_reqs`, `ssl_ca_certs`, `ssl_certfile` and `ssl_keyfile` only.
    ///
    /// # Errors
    /// As [`server`](Self::server), and when rustls refuses a file.
    #[deprecated(since = "0.2.0", note = "use `Target::server`")]
    pub async fn find(&self, patience: Duration) -> RedisResult<Client> {
        let Server { address, access, .. } = self.server(patience).await?;
        let info = match address.clone() {
            Address::Tcp(host, port) => ConnectionAddr::Tcp(host, port),
            Address::Unix(path) => ConnectionAddr::Unix(path),
        };
        let info = info.into_connection_info()?.set_redis_settings(access.login);
        match (address, access.tls) {
            (Address::Tcp(host, port), Some(tls)) => tls.client(&host, port, info),
            _ => Client::open(info),
        }
    }
}
