//! Opens connections to one server: the socket, TLS, and the login.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use celeriac_broker::dial::Dialer;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisError, RedisResult};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::access::Access;
use crate::connection::Connection;
use crate::credentials::Credentials;
use crate::failure::{TOKEN_REFUSED, is_refused};
use crate::replaced::{Question, Watched};
use crate::replica;
use crate::stream::Stream;
use crate::traffic::Traffic;

/// One server's address, with its login and TLS options. It holds no open connection.
#[derive(Debug, Clone)]
pub struct Server {
    pub(crate) address: Address,
    pub(crate) access: Access,
    /// For a master behind sentinels or in a cluster: asks the others whether it is replaced.
    pub(crate) watch: Option<Question>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl Server {
    pub(crate) fn at(host: &str, port: u16, access: &Access) -> Self {
        Server { address: Address::Tcp(host.to_owned(), port), access: access.clone(), watch: None }
    }

    /// The same server, spoken to in this protocol instead of RESP2.
    #[must_use]
    pub fn speaking(mut self, protocol: ProtocolVersion) -> Self {
        self.access.login = self.access.login.set_protocol(protocol);
        self
    }

    /// The same server for blocking commands, whose silence is normal and so causes no question to others.
    #[must_use]
    pub fn unwatched(self) -> Self {
        Server { watch: None, ..self }
    }

    /// Connects. Each address, the login and each answer may take as long as `timeout`; the look-up of a name has no limit.
    pub async fn connect(&self, timeout: Duration) -> RedisResult<Connection> {
        self.connect_with(timeout, AsyncConnectionConfig::new().set_response_timeout(Some(timeout))).await
    }

    /// Like [`connect`](Self::connect), but `config` says how long an answer may take, and who receives pushes.
    pub async fn connect_with(
        &self,
        timeout: Duration,
        config: AsyncConnectionConfig,
    ) -> RedisResult<Connection> {
        self.open(timeout, config, |_, _| std::future::pending()).await
    }

    /// Connects and logs in. `check` is a health check that runs beside the connection; the socket closes when it ends.
    pub(crate) async fn open<Check: Future<Output = ()> + Send + 'static>(
        &self,
        timeout: Duration,
        config: AsyncConnectionConfig,
        check: impl FnOnce(Traffic, MultiplexedConnection) -> Check,
    ) -> RedisResult<Connection> {
        let (dialer, traffic) = (self.dialer(timeout), Traffic::new());
        let stream = traffic.observe(self.stream(timeout).await?);
        let (login, credentials) = self.login().await?;
        let opened = dialer.step(MultiplexedConnection::new_with_config(&login, stream, config)).await;
        let (mut commands, driver) = opened.map_err(|error| self.login_error(error))?;
        let mut tasks = JoinSet::new();
        // Nothing is sent on this channel: dropping `open` announces that the socket is closed.
        let ((open, is_open), check) = (watch::channel(()), check(traffic.clone(), commands.clone()));
        tasks.spawn(async move {
            tokio::select! {
                biased;
                () = driver => {}
                () = check => {}
            }
            drop(open);
        });
        // A harmless write to this sorted set fails on a read-only replica, which is then refused.
        if let Some(sorted_set) = &self.access.write_probe {
            dialer.step(replica::refuse(&mut commands, sorted_set)).await?;
        }
        if let Some((provider, credentials)) = self.access.provider.clone().zip(credentials) {
            tasks.spawn(provider.renew(commands.clone(), credentials));
        }
        Ok(Connection::new(commands, traffic, is_open, tasks))
    }

    /// Opens a connection that only receives messages of channels. Its login cannot be renewed.
    pub async fn pubsub(&self, timeout: Duration) -> RedisResult<PubSub> {
        self.open_pubsub(timeout, &Traffic::new()).await
    }

    pub(crate) async fn open_pubsub(&self, timeout: Duration, traffic: &Traffic) -> RedisResult<PubSub> {
        let dialer = self.dialer(timeout);
        let stream = traffic.observe(self.stream(timeout).await?);
        let (login, _) = self.login().await?;
        dialer.step(PubSub::new(&login, stream)).await.map_err(|error| self.login_error(error))
    }

    /// A dialer that limits the time for TLS and for the login to `timeout`, or to `handshake_timeout` if longer.
    pub(crate) fn dialer(&self, timeout: Duration) -> Dialer {
        Dialer::new(timeout.max(self.access.handshake_timeout), self.access.tcp.clone())
    }

    async fn stream(&self, timeout: Duration) -> RedisResult<Box<dyn Stream>> {
        let dialer = Dialer::new(timeout, self.access.tcp.clone());
        let (host, port) = match &self.address {
            Address::Unix(path) => return Ok(Box::new(dialer.step(UnixStream::connect(path)).await?)),
            Address::Tcp(host, port) => (host.as_str(), *port),
        };
        let socket = dialer.connect(host, port).await?;
        let stream = match &self.access.tls {
            Some(tls) => {
                let handshake =
                    async |name, socket| self.dialer(timeout).step(tls.connect(name, socket)).await;
                match (handshake(host, socket).await, &self.access.alias) {
                    (Err(error), Some(alias))
                        if error.kind() == io::ErrorKind::InvalidData && alias != host =>
                    {
                        handshake(alias, dialer.connect(host, port).await?).await?
                    }
                    (stream, _) => stream?,
                }
            }
            None => Box::new(socket),
        };
        Ok(match &self.watch {
            Some(question) => Box::new(Watched::new(stream, question.clone())),
            None => stream,
        })
    }

    async fn login(&self) -> RedisResult<(RedisConnectionInfo, Option<Credentials>)> {
        let Some(provider) = &self.access.provider else { return Ok((self.access.login.clone(), None)) };
        let credentials = provider.ask().await?;
        Ok((credentials.replace(&self.access.login), Some(credentials)))
    }

    /// Reclassifies a failed login, since callers retry I/O errors and give up after refusals.
    fn login_error(&self, error: RedisError) -> RedisError {
        let reason = error.to_string();
        if self.access.provider.is_some() && is_refused(&error) {
            // The provider's next token may be valid.
            io::Error::other(format!("{TOKEN_REFUSED}: {reason}")).into()
        } else if error.is_io_error() && reason.contains(" alert ") {
            // A TLS alert: in TLS 1.3 a server refuses the client's certificate only after the handshake.
            io::Error::new(io::ErrorKind::InvalidData, reason).into()
        } else {
            error
        }
    }
}
