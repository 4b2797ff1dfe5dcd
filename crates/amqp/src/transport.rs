use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::description::Description;
use celeriac_broker::url::UrlError;
use celeriac_broker::{BrokerUrl, Connection, Error, Transport};
use tokio::net::TcpStream;

use crate::client::{Client, Login};
use crate::connection::AmqpConnection;
use crate::description::{DESCRIPTION, SCHEMES};
use crate::wire::fields::put_table;
use crate::{io, probe};

/// The default of Celery's `broker_connection_timeout`.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(4);
/// The default of `max_message_size` in RabbitMQ 4.0 and later.
const MAX_MESSAGE_SIZE: usize = 16 << 20;
/// In seconds. If the broker asks for a shorter interval, that one is used.
const HEARTBEAT: u16 = 60;
/// RabbitMQ closes a silent connection after two to three intervals, which frees its ledgers.
const LEDGER_HEARTBEAT: u16 = 2;

/// A RabbitMQ server, and how to reach it.
///
/// The URL has RabbitMQ's parameters: `heartbeat` (seconds), `connection_timeout` (milliseconds) and
/// `auth_mechanism` (`plain`, `amqplain` or `external`). With `amqps` there are also `cacertfile`,
/// `certfile`, `keyfile` (PEM files), `server_name_indication`, `verify=verify_none`, and those of `docs/guides/tls.md`.
#[derive(Debug, Clone)]
pub struct AmqpTransport {
    url: BrokerUrl,
    timeout: Duration,
    heartbeat: u16,
    /// The size in bytes up to which the broker is expected to accept messages. Once it has refused a message, this
    /// is the limit that it has named.
    pub(crate) max_message_size: Arc<AtomicUsize>,
    #[cfg(feature = "tls")]
    tls: Option<celeriac_tls::Tls>,
}

impl AmqpTransport {
    /// The schemes that this transport supports.
    pub const SCHEMES: [&str; 4] = SCHEMES;

    /// Reads a URL. It opens nothing.
    ///
    /// # Errors
    /// When a parameter is invalid.
    pub fn new(url: BrokerUrl) -> Result<Self, UrlError> {
        let fail = |reason: &str| UrlError { url: url.to_string(), reason: reason.to_owned() };
        let timeout = match url.parameter("connection_timeout") {
            None => CONNECTION_TIMEOUT,
            Some(text) => Duration::from_millis(
                text.parse().map_err(|_| fail("connection_timeout must be a number of milliseconds"))?,
            ),
        };
        let heartbeat = match url.parameter("heartbeat") {
            None => HEARTBEAT,
            // Claims on deliveries need an interval, so this leaves it to the broker.
            Some("0") => u16::MAX,
            Some(text) => {
                text.parse().map_err(|_| fail("heartbeat must be a number of seconds, at most 65535"))?
            }
        };
        credentials(&url).map_err(|reason| fail(&reason))?;
        if url.host.len() > 255 || url.path.len() > 255 {
            return Err(fail("the host and the virtual host must each be at most 255 bytes long"));
        }
        #[cfg(feature = "tls")]
        let tls = (url.scheme == "amqps").then(|| crate::tls::read(&url).map_err(|reason| fail(&reason)));
        #[cfg(not(feature = "tls"))]
        if url.scheme == "amqps" {
            return Err(fail("this program was built without the feature `tls`"));
        }
        Ok(AmqpTransport {
            timeout,
            heartbeat,
            max_message_size: Arc::new(MAX_MESSAGE_SIZE.into()),
            #[cfg(feature = "tls")]
            tls: tls.transpose()?,
            url,
        })
    }

    fn host(&self) -> &str {
        if self.url.host.is_empty() { "localhost" } else { &self.url.host }
    }

    /// The host and the port, as the resolver expects them.
    fn address(&self) -> (String, u16) {
        let host = self.host();
        let port = self.url.port.unwrap_or(if self.url.scheme == "amqps" { 5671 } else { 5672 });
        // An address with a colon is an IPv6 address.
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        (host, port)
    }

    async fn log_in(&self) -> Result<Client, Error> {
        let (url, (host, port)) = (&self.url, self.address());
        // `amqp://host` and `amqp://host//` both mean the virtual host `/`.
        let vhost = if url.path.is_empty() { "/" } else { &url.path }.to_owned();
        let login =
            Login { credentials: credentials(url).map_err(Error::Lost)?, vhost, heartbeat: self.heartbeat };
        let socket = async {
            let socket = TcpStream::connect(format!("{host}:{port}")).await?;
            socket.set_nodelay(true).map(|()| socket)
        };
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return Client::open(
                crate::tls::connect(tls, self.host(), socket).await.map_err(explain)?,
                &login,
            )
            .await;
        }
        Client::open(socket.await.map_err(explain)?, &login).await
    }

    /// This has to run on the I/O thread.
    async fn open(&self) -> Result<AmqpConnection, String> {
        match tokio::time::timeout(self.timeout, self.log_in()).await {
            Ok(Ok(client)) => Ok(AmqpConnection::new(client, self.max_message_size.clone())),
            Ok(Err(Error::Lost(reason))) => Err(reason),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {} s", self.timeout.as_secs_f64())),
        }
    }
}

#[async_trait]
impl Transport for AmqpTransport {
    fn name(&self) -> &'static str {
        "amqp"
    }

    fn display_url(&self) -> String {
        self.url.to_string()
    }

    fn description(&self) -> Option<&'static Description> {
        Some(&DESCRIPTION)
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        let connect = |reason: String| Error::Connect { broker: self.display_url(), reason };
        let transport = self.clone();
        let opened = io::run(async move { Ok(transport.open().await) }).await?;
        Ok(Arc::new(opened.map_err(connect)?))
    }

    async fn connect_for_ledgers(&self) -> Result<Arc<dyn Connection>, Error> {
        AmqpTransport { heartbeat: LEDGER_HEARTBEAT, ..self.clone() }.connect().await
    }

    async fn is_reachable(&self) -> bool {
        let (host, port) = self.address();
        io::run(async move { Ok(probe::is_open(&host, port).await) }).await.unwrap_or(false)
    }
}

/// The credentials, according to `auth_mechanism`.
fn credentials(url: &BrokerUrl) -> Result<(&'static str, Vec<u8>), String> {
    let (user, password) =
        (url.user.as_deref().unwrap_or("guest"), url.password.as_deref().unwrap_or("guest"));
    match url.parameter("auth_mechanism") {
        None | Some("plain") => Ok(("PLAIN", format!("\0{user}\0{password}").into_bytes())),
        Some("amqplain") => {
            let mut table = Vec::new();
            put_table(&mut table, [("LOGIN", &user.into()), ("PASSWORD", &password.into())].into_iter(), 0)
                .map_err(|error| error.to_string())?;
            // It is a table without its size.
            Ok(("AMQPLAIN", table.split_off(4)))
        }
        Some("external") => Ok(("EXTERNAL", Vec::new())),
        Some(other) => Err(format!("unknown auth_mechanism {other}; use plain, amqplain or external")),
    }
}

/// rustls puts some words before the reason for which OpenSSL has refused a certificate.
fn explain(error: std::io::Error) -> Error {
    Error::Lost(error.to_string().trim_start_matches("unexpected error: ").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(url: &str) -> String {
        AmqpTransport::new(BrokerUrl::parse(url).unwrap()).err().map(|error| error.reason).unwrap_or_default()
    }

    #[test]
    fn a_login_that_cannot_be_is_refused_at_once() {
        for mechanism in ["plain", "amqplain", "external"] {
            assert_eq!(refused(&format!("amqp://a:b@c//?auth_mechanism={mechanism}")), "");
        }
        assert!(refused("amqp://a:b@c//?auth_mechanism=gssapi").contains("use plain, amqplain or external"));
    }
}
