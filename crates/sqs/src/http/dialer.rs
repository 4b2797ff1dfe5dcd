//! Opens connections, directly or through a proxy.

use std::net::IpAddr;
use std::sync::Arc;
use std::{fmt, io};

use celeriac_tls::Tls;
use http::uri::Scheme;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tower::ServiceExt;

use super::stream::Stream;
use crate::options::ClientConfig;

/// The address at which ECS serves a container's credentials (`AWS_CONTAINER_CREDENTIALS_RELATIVE_URI`).
const ECS_AGENT: &str = "169.254.170.2";

pub(super) struct Dialer {
    tls: Tls,
    /// The proxies of the transport option `client-config`. They replace those of the environment, and `NO_PROXY` too.
    configured: Option<Matcher>,
    of_environment: Matcher,
    container_credentials: Option<Uri>,
}

impl Dialer {
    pub(super) fn new(config: &ClientConfig, authorities: Option<&str>) -> Result<Self, String> {
        // The client certificate, its key and the CA file, under the names that `Tls` reads from broker URLs.
        let own =
            ["ssl_certfile", "ssl_keyfile"].into_iter().zip(config.certificate.iter().map(String::as_str));
        let files = own.chain(authorities.map(|file| ("ssl_ca_certs", file)));
        let tls =
            Tls::read(&files.map(|(name, file)| (name.to_owned(), file.to_owned())).collect::<Vec<_>>(), "")?;
        if authorities.is_some() || !config.certificate.is_empty() {
            tls.check().map_err(|error| format!("cannot load the CA bundle or client_cert: {error}"))?;
        }
        let configured = match [&config.http_proxy, &config.https_proxy] {
            [None, None] => None,
            proxies => {
                let [http, https] = proxies.map(|proxy| proxy.clone().unwrap_or_default());
                Some(Matcher::builder().http(http).https(https).build_lossy())
            }
        };
        let container_credentials =
            std::env::var("AWS_CONTAINER_CREDENTIALS_FULL_URI").ok().and_then(|url| url.parse().ok());
        Ok(Dialer { tls, configured, of_environment: Matcher::from_env(), container_credentials })
    }

    /// Connects for a URL. A proxy forwards plain HTTP itself, and opens a `CONNECT` tunnel for HTTPS.
    pub(super) async fn connect(self: Arc<Self>, url: Uri) -> io::Result<Stream> {
        let Some(proxy) = self.proxy(&url) else { return self.connect_directly(url).await };
        if !is_secure(&url) {
            return self.connect_directly(proxy.uri().clone()).await.map(Stream::into_proxy);
        }
        let dialer = self.clone();
        let to_proxy = tower::service_fn(move |proxy| {
            let connecting = dialer.clone().connect_directly(proxy);
            async { connecting.await.map(TokioIo::new) }
        });
        let tunnel = proxy
            .basic_auth()
            .cloned()
            .into_iter()
            .fold(Tunnel::new(proxy.uri().clone(), to_proxy), Tunnel::with_auth);
        let stream = tunnel.oneshot(url.clone()).await.map_err(io::Error::other)?;
        self.encrypt(&url, stream.into_inner()).await
    }

    /// The `Proxy-Authorization` header for plain HTTP. A tunnelled request gets none, since the service would see it.
    pub(super) fn proxy_authorization(&self, url: &Uri) -> Option<HeaderValue> {
        self.proxy(url).filter(|_| !is_secure(url))?.basic_auth().cloned()
    }

    fn proxy(&self, url: &Uri) -> Option<Intercept> {
        match &self.configured {
            Some(proxies) => proxies.intercept(url),
            // A proxy on another host cannot reach this host's loopback address.
            None if is_loopback(host(url)) => None,
            // As `ContainerMetadataFetcher` in `botocore/utils.py`. A proxy would read the container's token.
            None if self.serves_container_credentials(url) => None,
            None => self.of_environment.intercept(url),
        }
    }

    fn serves_container_credentials(&self, url: &Uri) -> bool {
        host(url) == ECS_AGENT
            || self.container_credentials.as_ref().is_some_and(|named| named.authority() == url.authority())
    }

    async fn connect_directly(self: Arc<Self>, url: Uri) -> io::Result<Stream> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let stream = Stream::new(tcp.oneshot(url.clone()).await.map_err(io::Error::other)?.into_inner());
        if is_secure(&url) { self.encrypt(&url, stream).await } else { Ok(stream) }
    }

    async fn encrypt(&self, url: &Uri, stream: Stream) -> io::Result<Stream> {
        Ok(Stream::new(self.tls.connect(host(url), stream).await?.0))
    }
}

/// Hides the passwords of proxies.
impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}

fn is_secure(url: &Uri) -> bool {
    url.scheme() == Some(&Scheme::HTTPS)
}

fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It only compares URLs, and opens no connection.
    #[test]
    fn only_the_agents_of_containers_are_exempt_from_the_proxy() {
        let dialer = Dialer {
            of_environment: Matcher::builder().all("http://127.0.0.1:1").build_lossy(),
            container_credentials: Some(Uri::from_static("http://agent.invalid/credentials")),
            ..Dialer::new(&ClientConfig::default(), None).unwrap()
        };
        let has_proxy = |host| dialer.proxy(&format!("http://{host}/").parse().unwrap()).is_some();
        let hosts = [ECS_AGENT, "agent.invalid", "agent.invalid:81", "sts.invalid"];
        assert_eq!(hosts.map(has_proxy), [false, false, true, true]);
    }
}
