//! Reads the URL of a RabbitMQ server, and connects to it.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Once};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::description::Description;
use celeriac_broker::description::kombu::GLOBAL_QOS;
use celeriac_broker::dial::{Dialer, TcpOptions};
use celeriac_broker::url::UrlError;
use celeriac_broker::{BrokerUrl, Connection, Error, Transport};
use celeriac_protocol::Map;
use futures_util::future::BoxFuture;

use crate::client::{Client, Login};
use crate::connection::AmqpConnection;
use crate::description::{CLIENT_PROPERTY, DESCRIPTION};
use crate::password::PasswordProvider;
use crate::wire::fields::put_table;
use crate::{io, probe};

/// The default of Celery's `broker_connection_timeout`.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(4);
/// The default of `max_message_size` in RabbitMQ 4.0 and later.
const MAX_MESSAGE_SIZE: usize = 16 << 20;
/// In seconds. If the broker asks for a shorter interval, that one is used.
const HEARTBEAT: u16 = 60;
/// The heartbeat interval in seconds for connections that hold ledgers. RabbitMQ closes a silent connection after two
/// to three intervals, which frees its ledgers for other processes.
const LEDGER_HEARTBEAT: u16 = 2;
/// The parameters that cause no warning, besides those of TCP, TLS and client properties. The messenger of a Python app
/// reads `python_credentials`.
const PARAMETERS: [&str; 6] =
    ["auth_mechanism", "connection_timeout", GLOBAL_QOS, "heartbeat", "no_heartbeat", "python_credentials"];

/// A RabbitMQ server, and how to reach it.
///
/// The URL has RabbitMQ's parameters: `heartbeat` (seconds), `connection_timeout` (milliseconds) and
/// `auth_mechanism` (`plain`, `amqplain` or `external`). With `amqps` there are also `cacertfile`,
/// `certfile`, `keyfile` (PEM files), `server_name_indication`, `verify=verify_none`, and those of `docs/guides/tls.md`.
/// `docs/brokers/rabbitmq.md` lists all.
#[derive(Debug, Clone)]
pub struct AmqpTransport {
    url: BrokerUrl,
    dialer: Dialer,
    heartbeat: u16,
    /// Whether a worker asks for one prefetch count for its whole channel. Without it, the server's version decides.
    global_qos: Option<bool>,
    warning: Arc<Once>, // of unknown parameters
    password: Option<Arc<PasswordProvider>>,
    /// The size in bytes up to which the broker is expected to accept messages. Once it has refused a message, this
    /// is the limit that it has named.
    pub(crate) max_message_size: Arc<AtomicUsize>,
    #[cfg(feature = "tls")]
    tls: Option<celeriac_tls::Tls>,
}

impl AmqpTransport {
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
            // The shorter interval of both sides applies, so this leaves the choice to the broker.
            Some("0") => u16::MAX,
            Some(text) => {
                text.parse().map_err(|_| fail("heartbeat must be a number of seconds, at most 65535"))?
            }
        };
        let heartbeat = match url.parameter("no_heartbeat") {
            None | Some("false") => heartbeat,
            Some("true") => 0,
            Some(_) => return Err(fail("no_heartbeat must be true or false")),
        };
        let global_qos = url.parameter(GLOBAL_QOS).map(str::parse).transpose();
        let global_qos = global_qos.map_err(|_| fail("global_qos must be true or false"))?;
        let tcp = TcpOptions::default().read(&url.query).map_err(|reason| fail(&reason))?;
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
            dialer: Dialer::new(timeout, tcp),
            warning: Arc::new(Once::new()),
            password: None,
            heartbeat,
            global_qos,
            max_message_size: Arc::new(MAX_MESSAGE_SIZE.into()),
            #[cfg(feature = "tls")]
            tls: tls.transpose()?,
            url,
        })
    }

    /// Asks for the password at each login.
    #[must_use]
    pub fn password_provider(
        self,
        ask: impl Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync + 'static,
    ) -> Self {
        AmqpTransport { password: Some(Arc::new(PasswordProvider(Box::new(ask)))), ..self }
    }

    fn host(&self) -> &str {
        if self.url.host.is_empty() { "localhost" } else { &self.url.host }
    }

    fn port(&self) -> u16 {
        self.url.port.unwrap_or(if self.url.scheme == "amqps" { 5671 } else { 5672 })
    }

    fn knows(&self, parameter: &str) -> bool {
        #[cfg(feature = "tls")]
        if self.tls.is_some() && crate::tls::is_parameter(parameter) {
            return true;
        }
        PARAMETERS.contains(&parameter)
            || parameter.starts_with(CLIENT_PROPERTY)
            || TcpOptions::knows(parameter)
    }

    fn login(&self) -> Result<Login, Error> {
        let url = &self.url;
        let mut properties = Map::new();
        for (name, value) in &url.query {
            if let Some(name) = name.strip_prefix(CLIENT_PROPERTY) {
                properties.insert(name.to_owned(), value.as_str());
            }
        }
        Ok(Login {
            credentials: credentials(url).map_err(Error::Lost)?,
            // `amqp://host` and `amqp://host//` both mean the virtual host `/`.
            vhost: if url.path.is_empty() { "/" } else { &url.path }.to_owned(),
            heartbeat: self.heartbeat,
            properties,
        })
    }

    /// This has to run on the I/O thread.
    async fn open(&self) -> Result<Client, Error> {
        let (login, dialer) = (self.login()?, &self.dialer);
        let socket = dialer.connect(self.host(), self.port()).await;
        let socket = socket.map_err(|error| Error::Lost(error.to_string()))?;
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let (stream, _) =
                dialer.step(tls.connect(self.host(), socket)).await.map_err(crate::tls::explain)?;
            return Client::open(stream, &login, dialer).await;
        }
        Client::open(socket, &login, dialer).await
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
        // A program may create its transport before it has a log.
        self.warning.call_once(|| {
            for (name, _) in self.url.query.iter().filter(|(name, _)| !self.knows(name)) {
                tracing::warn!("{}: the parameter {name:?} has no effect", self.url);
            }
        });
        let (mut this, failed) =
            (self.clone(), |reason| Error::Connect { broker: self.display_url(), reason });
        if let Some(provider) = &self.password {
            this.url.password = Some(provider.ask().await.map_err(failed)?);
        }
        let opening = async move {
            Ok(AmqpConnection::new(this.open().await?, this.max_message_size, this.global_qos))
        };
        let reason = match io::run(opening).await {
            Ok(connection) => return Ok(Arc::new(connection)),
            Err(Error::Lost(reason)) => reason,
            Err(error) => error.to_string(),
        };
        Err(failed(reason))
    }

    async fn connect_for_ledgers(&self) -> Result<Arc<dyn Connection>, Error> {
        AmqpTransport { heartbeat: LEDGER_HEARTBEAT, ..self.clone() }.connect().await
    }

    async fn is_reachable(&self) -> bool {
        let (host, port) = (self.host().to_owned(), self.port());
        io::run(async move { Ok(probe::is_open(&host, port).await) }).await.unwrap_or(false)
    }
}

/// The name of the SASL mechanism that `auth_mechanism` selects, and its response.
fn credentials(url: &BrokerUrl) -> Result<(&'static str, Vec<u8>), String> {
    let (user, password) =
        (url.user.as_deref().unwrap_or("guest"), url.password.as_deref().unwrap_or("guest"));
    match url.parameter("auth_mechanism") {
        None | Some("plain") => Ok(("PLAIN", format!("\0{user}\0{password}").into_bytes())),
        Some("amqplain") => {
            let mut table = Vec::new();
            put_table(&mut table, [("LOGIN", &user.into()), ("PASSWORD", &password.into())].into_iter(), 0)
                .map_err(|error| error.to_string())?;
            // The response is a field table without the four bytes of its size.
            Ok(("AMQPLAIN", table.split_off(4)))
        }
        Some("external") => Ok(("EXTERNAL", Vec::new())),
        Some(other) => Err(format!("unknown auth_mechanism {other}; use plain, amqplain or external")),
    }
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
