//! TLS.

use std::io;
use std::sync::Arc;

use celeriac_broker::BrokerUrl;
use celeriac_tls::Tls;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// RabbitMQ's names of parameters, and those of [`Tls`].
const ALIASES: [(&str, &str); 4] = [
    ("cacertfile", "ssl_ca_certs"),
    ("certfile", "ssl_certfile"),
    ("keyfile", "ssl_keyfile"),
    ("server_name_indication", "ssl_server_hostname"),
];

/// Reads the parameters of a URL. RabbitMQ's names take precedence.
pub(crate) fn read(url: &BrokerUrl) -> Result<Tls, String> {
    let mut query = Vec::new();
    let mut add = |name: &str, value: &str| query.push((name.to_owned(), value.to_owned()));
    for (alias, name) in ALIASES {
        match url.parameter(alias) {
            Some("") => return Err(format!("{alias} is empty")),
            Some(value) => add(name, value),
            None => {}
        }
    }
    match url.parameter("verify") {
        Some("verify_peer") => add("ssl_cert_reqs", "required"),
        Some("verify_none") => add("ssl_cert_reqs", "none"),
        Some(_) => return Err("verify must be verify_peer or verify_none".to_owned()),
        None => {}
    }
    query.extend(url.query.iter().cloned());
    Tls::read(&query, "")
}

/// Reads the files for one connection to `host`, and does the handshake.
pub(crate) async fn connect(
    tls: &Tls,
    host: &str,
    socket: impl Future<Output = io::Result<TcpStream>>,
) -> io::Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(Arc::new(tls.rustls(host).await?));
    let name = tls.server_name(host).to_owned().try_into().map_err(io::Error::other)?;
    connector.connect(name, socket.await?).await
}
