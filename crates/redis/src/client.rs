//! The socket of a connection: sends commands and scripts over it, and converts their errors.

mod calls;
mod cluster;
mod connect;
mod marks;
mod permissions;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use celeriac_redis_client::{Connection, HealthCheck, Server, Target, is_moving};
use futures_util::stream::BoxStream;
use redis::aio::PubSubSink;
use redis::{AsyncConnectionConfig, Cmd, Msg, PushInfo, RedisError, RedisResult, Value, cmd};
use tokio::sync::{OnceCell, mpsc};
use tokio::time::Instant;

use self::connect::{Socket, connect, refusal};
use crate::endpoint::{Endpoint, Logged};
use crate::error::{denial, error, is_denied};
use crate::keys::Keys;
use crate::scripts::Scripts;

pub(crate) struct RedisClient {
    socket: Connection,
    /// Opens further sockets to the same server.
    server: Server,
    target: Target,
    /// The names of the Redis keys, in the namespace that this user may use.
    pub keys: Arc<Keys>,
    pub scripts: Arc<Scripts>,
    pub display_url: String,
    /// Whether Redis may send over this socket what was not asked for (RESP3).
    pub has_pushes: bool,
    /// Set by the first `CLIENT TRACKING`: why Redis has refused it, if it has.
    tracking_refusal: OnceCell<Option<String>>,
    /// Which warnings about this server have been logged already.
    logged: Arc<Logged>,
    /// A call has ended with [`Error::Lost`]. The socket may still be open, as to a server that has become a replica.
    is_lost: AtomicBool,
    /// The node has given the slot to another with all its keys. After a failover, the last writes may be missing.
    pub has_moved: AtomicBool,
    /// When a call has last timed out.
    timed_out: Mutex<Option<Instant>>,
}

impl RedisClient {
    /// Connects. The receiver yields what Redis sends unasked, which is nothing without RESP3.
    pub(crate) async fn open(
        endpoint: &Endpoint,
    ) -> Result<(Self, mpsc::UnboundedReceiver<PushInfo>), Error> {
        let display_url = endpoint.target.display_url();
        let refused = |error: RedisError| refusal(endpoint, &error);
        let (sender, pushes) = mpsc::unbounded_channel();
        let Socket { server, connection, has_pushes } = connect(endpoint, sender).await.map_err(refused)?;
        let mut client = RedisClient {
            socket: connection,
            server,
            target: endpoint.target.clone(),
            keys: endpoint.keys.clone(),
            scripts: Arc::new(Scripts::new(&endpoint.keys)),
            display_url: display_url.to_owned(),
            has_pushes,
            tracking_refusal: OnceCell::new(),
            logged: endpoint.logged.clone(),
            is_lost: AtomicBool::new(false),
            has_moved: AtomicBool::new(false),
            timed_out: Mutex::default(),
        };
        // A server that still loads its data refuses this.
        client.send(&cmd("PING")).await.map_err(refused)?;
        if let Some(name) = &endpoint.keys.options.client_name {
            client.send(cmd("CLIENT").arg("SETNAME").arg(name)).await.map_err(refused)?;
        }
        // The user's ACL decides the prefix of celeriac's own keys, and the scripts contain that prefix.
        let mut keys = client.permitted_keys().await.map_err(refused)?;
        if !endpoint.target.is_cluster() {
            client.require_all_keys(&keys).await.map_err(refused)?;
            endpoint.retries_moved.store(true, Ordering::Relaxed);
        } else if keys.channels.has_patterns {
            keys.channels.has_patterns = client.knows_patterns().await.map_err(refused)?;
        }
        client.keys = Arc::new(keys);
        client.scripts = Arc::new(Scripts::new(&client.keys));
        Ok((client, pushes))
    }

    /// A client with another socket to the same server, for a large message. It subscribes to no channel, so Redis does
    /// not limit the size of its answers. `timeout` applies to connecting, to the health check, and instead of a
    /// configured `socket_timeout`.
    pub(crate) async fn with_new_socket(&self, timeout: Duration) -> Result<Self, Error> {
        let config = AsyncConnectionConfig::new()
            .set_response_timeout(self.target.sockets().timeout.and(Some(timeout)));
        let socket =
            HealthCheck::new(&self.target, self.server.clone(), timeout).after(timeout).connect(config).await;
        Ok(RedisClient {
            socket: socket.map_err(|failed| error(&self.display_url, &failed))?,
            server: self.server.clone(),
            target: self.target.clone(),
            keys: self.keys.clone(),
            scripts: self.scripts.clone(),
            display_url: self.display_url.clone(),
            has_pushes: false,
            tracking_refusal: OnceCell::new(),
            logged: self.logged.clone(),
            is_lost: AtomicBool::new(false),
            has_moved: AtomicBool::new(false),
            timed_out: Mutex::default(),
        })
    }

    /// Another socket for blocking commands. The caller times them, and their silence alerts no sentinel (`unwatched`).
    pub(crate) async fn open_blocking(&self) -> RedisResult<Connection> {
        let options = &self.keys.options;
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let mut socket =
            self.server.clone().unwatched().connect_with(options.socket_connect_timeout, config).await?;
        if let Some(name) = &options.client_name {
            within(options.socket_timeout, cmd("CLIENT").arg("SETNAME").arg(name).exec_async(&mut *socket))
                .await?;
        }
        Ok(socket)
    }

    /// How many of these keys exist; one that is named twice counts twice. `None` when Redis refuses to say.
    pub(crate) async fn count_existing(&self, keys: &[String]) -> Result<Option<usize>, Error> {
        match self.query(cmd("EXISTS").arg(keys)).await {
            Err(error @ Error::Lost(_)) => Err(error),
            answer => Ok(answer.ok().and_then(|count| redis::from_redis_value(count).ok())),
        }
    }

    pub(crate) async fn query(&self, command: &Cmd) -> Result<Value, Error> {
        self.send(command).await.map_err(|failed| match is_denied(&failed) {
            true => self.command_denial(command, &failed),
            false => self.error(&failed),
        })
    }

    /// Awaits the answer to a subscribe or unsubscribe. `subject` names the request in the error if Redis denies it.
    pub(crate) async fn wait<T>(
        &self,
        subject: &str,
        answer: impl Future<Output = RedisResult<T>>,
    ) -> Result<T, Error> {
        let answer = within(self.target.sockets().timeout.unwrap_or(Duration::MAX), answer).await;
        answer.map_err(|failed| match is_denied(&failed) {
            true => denial(&self.display_url, subject, &failed),
            false => self.error(&failed),
        })
    }

    /// Whether Redis notifies this client when others change a key that its scripts have read. It warns once if not.
    pub(crate) async fn is_tracking(&self) -> bool {
        let refusal = self.request_tracking().await;
        if let Some(reason) = refusal
            && !self.logged.polling.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                "{} does not report queue changes, so queues are polled more often ({reason})",
                self.display_url
            );
        }
        refusal.is_none()
    }

    /// Turns on notifications of changed keys (`CLIENT TRACKING`), once. Returns the reason if Redis sends none.
    pub(crate) async fn request_tracking(&self) -> Option<&str> {
        let request = async || match self.has_pushes {
            true => self
                .send(cmd("CLIENT").arg(&["TRACKING", "ON", "NOLOOP"]))
                .await
                .err()
                .map(|error| error.to_string()),
            false => Some("it does not support RESP3".to_owned()),
        };
        self.tracking_refusal.get_or_init(request).await.as_deref()
    }

    /// Another socket that only receives messages of channels, for a server without RESP3.
    pub(crate) async fn open_pubsub(&self) -> Result<(PubSubSink, BoxStream<'static, Msg>), Error> {
        let check =
            HealthCheck::new(&self.target, self.server.clone(), self.keys.options.socket_connect_timeout);
        check.pubsub().await.map_err(|failed| self.error(&failed))
    }

    /// The socket itself, to subscribe to channels.
    pub(crate) fn socket(&self) -> Connection {
        self.socket.clone()
    }

    pub(crate) fn error(&self, failed: &RedisError) -> Error {
        self.converted(failed, error)
    }

    /// Converts an error by `convert`, and remembers a timeout or a lost connection.
    fn converted(&self, failed: &RedisError, convert: fn(&str, &RedisError) -> Error) -> Error {
        if failed.is_timeout() {
            *lock(&self.timed_out) = Some(Instant::now());
        }
        self.noted(convert(&self.display_url, failed))
    }

    /// Whether nothing has arrived for `timeout`, or since the last call that timed out. The latter counts because a
    /// call can time out after a shorter silence: the answers to earlier calls arrive while it waits.
    pub(crate) fn is_silent(&self, timeout: Duration) -> bool {
        let since = Instant::now().checked_sub(timeout).max(*lock(&self.timed_out));
        since.is_some_and(|since| !self.socket.has_heard_since(since))
    }

    /// Returns the error, and remembers if it means that the connection is lost.
    pub(crate) fn noted(&self, error: Error) -> Error {
        self.is_lost.fetch_or(matches!(error, Error::Lost(_)), Ordering::Relaxed);
        error
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    pub(crate) fn has_keepalive(&self) -> bool {
        self.target.sockets().has_keepalive()
    }

    async fn send(&self, command: &Cmd) -> RedisResult<Value> {
        match self.send_once(command).await {
            // Boxed, so that the future of every call stays small.
            Err(error) if is_moving(&error) => Box::pin(self.send_after_move(command)).await,
            Err(error) if error.code() == Some("MOVED") => {
                Box::pin(self.check_for_move()).await;
                Err(error)
            }
            answer => answer,
        }
    }

    async fn send_once(&self, command: &Cmd) -> RedisResult<Value> {
        match self.socket.clone().send_packed_command(command).await {
            Ok(answer) => answer.extract_error(),
            Err(error) => Err(self.socket.failure().map_or(error, |reason| io::Error::other(reason).into())),
        }
    }
}

pub(crate) async fn within<T>(
    time: Duration,
    answer: impl Future<Output = RedisResult<T>>,
) -> RedisResult<T> {
    let silence = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "Redis does not answer").into());
    tokio::time::timeout(time, answer).await.unwrap_or_else(silence)
}
