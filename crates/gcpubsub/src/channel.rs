//! Opens gRPC channels, with TLS, keepalive and the proxy.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Error};

use crate::options::Options;
use crate::proxy::Proxy;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// As in Google's Python client. The service closes connections that ping too often, or without an open call.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// In bytes, as in Google's Python client. The trailers of a failed call may name every ack id of a batch.
const MAX_HEADERS: u32 = 4 << 20;

pub(crate) struct Dialer {
    endpoint: Endpoint,
    tunnel: Option<Tunnel<HttpConnector>>,
}

impl Dialer {
    pub(crate) fn new(options: &Options) -> Result<Self, Error> {
        let mut endpoint = Endpoint::from(options.endpoint.clone())
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_max_header_list_size(MAX_HEADERS)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        if !options.is_emulated() {
            endpoint = endpoint.tls_config(tls(options).timeout(CONNECT_TIMEOUT))?;
        }
        Ok(Dialer { endpoint, tunnel: options.proxy.as_ref().map(tunnel) })
    }

    pub(crate) async fn connect(&self) -> Result<Channel, Error> {
        match &self.tunnel {
            Some(tunnel) => self.endpoint.connect_with_connector(tunnel.clone()).await,
            None => self.endpoint.connect().await,
        }
    }

    /// A channel that connects with its first call.
    pub(crate) fn connect_lazy(&self) -> Channel {
        match &self.tunnel {
            Some(tunnel) => self.endpoint.connect_with_connector_lazy(tunnel.clone()),
            None => self.endpoint.connect_lazy(),
        }
    }
}

/// As in gRPC's core, a file of CA certificates replaces those of the system if it can be read.
fn tls(options: &Options) -> ClientTlsConfig {
    if let Some(file) = &options.ssl_roots_file {
        match std::fs::read(file) {
            Ok(pem) => return ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
            Err(error) => tracing::warn!(
                "Pub/Sub: cannot use {file}, so the system's CA certificates are used: {error}"
            ),
        }
    }
    ClientTlsConfig::new().with_native_roots()
}

fn tunnel(proxy: &Proxy) -> Tunnel<HttpConnector> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    let tunnel = Tunnel::new(proxy.address.clone(), tcp);
    match &proxy.authorization {
        Some(authorization) => tunnel.with_auth(authorization.clone()),
        None => tunnel,
    }
}

#[cfg(test)]
mod tests {
    use celeriac_broker::BrokerUrl;
    use http::uri::PathAndQuery;
    use tonic::client::Grpc;
    use tonic_prost::ProstCodec;

    use super::*;
    use crate::api;

    #[tokio::test]
    async fn a_call_ends_when_pings_get_no_answer() -> Result<(), Box<dyn std::error::Error>> {
        let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
        let url = format!("gcpubsub://projects/shop?emulator_host={}", silent.local_addr()?);
        let options = Options::parse(&BrokerUrl::parse(&url)?, |_| None)?;
        let mut grpc = Grpc::new(Dialer::new(&options)?.connect().await?);
        tokio::time::pause();
        grpc.ready().await?;
        let method = PathAndQuery::from_static(api::PULL);
        let call = grpc.unary::<(), (), _>(tonic::Request::new(()), method, ProstCodec::default());
        let outcome = tokio::time::timeout(Duration::from_secs(3600), call).await?;
        assert!(format!("{outcome:?}").contains("KeepAliveTimedOut"), "{outcome:?}");
        Ok(())
    }
}
