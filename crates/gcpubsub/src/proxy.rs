//! Chooses the HTTP proxy by the rules of gRPC's core (`http_proxy_mapper.cc`), which Google's Python client uses.

use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::Matcher;

/// A proxy that opens tunnels by `CONNECT`.
#[derive(Debug, Clone)]
pub(crate) struct Proxy {
    /// The proxy's URL, always with a port and never with a password.
    pub address: Uri,
    pub authorization: Option<HeaderValue>,
}

impl Proxy {
    /// The proxy at `url`, unless `exceptions` lists the endpoint's host.
    pub(crate) fn for_endpoint(endpoint: &Uri, url: &str, exceptions: &str) -> Option<Self> {
        if !url.starts_with("http://") || url.parse::<Uri>().is_err() {
            // The warning omits the URL, which may contain a password.
            tracing::warn!(
                "Pub/Sub: ignoring the proxy, because its URL is not of the form http://HOST:PORT"
            );
            return None;
        }
        // gRPC gives the entry `*` no meaning, whereas the matcher would exempt every host.
        let exceptions: Vec<_> = exceptions.split(',').filter(|entry| entry.trim() != "*").collect();
        let found = Matcher::builder().all(url).no(exceptions.join(",")).build_lossy().intercept(endpoint)?;
        // As in gRPC, the default port is 443 even for a proxy without TLS.
        let (host, port) = (found.uri().host()?, found.uri().port_u16().unwrap_or(443));
        let address = format!("http://{host}:{port}").parse().ok()?;
        Some(Proxy { address, authorization: found.basic_auth().cloned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: &str, url: &str, exceptions: &str) -> Option<String> {
        let endpoint = format!("https://{host}").parse().ok()?;
        Proxy::for_endpoint(&endpoint, url, exceptions).map(|proxy| proxy.address.to_string())
    }

    #[test]
    fn only_http_urls_name_a_proxy() {
        for (url, expected) in [
            ("http://user:secret@proxy.test:3128", Some("http://proxy.test:3128/")),
            ("http://proxy.test", Some("http://proxy.test:443/")),
            ("https://proxy.test:3128", None),
            ("proxy.test:3128", None),
            ("http://", None),
        ] {
            assert_eq!(address("pubsub.test", url, "").as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn exceptions_are_domains_and_networks() {
        for (host, exceptions, is_direct) in [
            ("pubsub.example.test", "localhost, .EXAMPLE.test", true),
            ("pubsub.example.test:8443", "ample.test", false),
            ("pubsub.example.test", "*,*.example.test,,example", false),
            ("192.0.2.7", "192.0.2.0/24", true),
            ("192.0.2.7", "198.51.100.0/24", false),
            ("[::1]:8085", "::1", true),
        ] {
            let proxy = address(host, "http://proxy.test:3128", exceptions);
            assert_eq!(proxy.is_none(), is_direct, "{host} with {exceptions}");
        }
    }
}
