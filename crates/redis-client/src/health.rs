//! The health check: it pings a silent connection, and finds out why no answer comes.
//!
//! | cause | sign | the connection is |
//! |---|---|---|
//! | The host is dead. | Its kernel acknowledges nothing, so the socket fails. | dead |
//! | A gateway has forgotten the connection. | A new connection is not kept waiting. | dead |
//! | The server has been replaced. | The sentinels or the cluster name another. | dead |
//! | Redis is *stalled*: frozen, paused or busy. | A new connection waits too. | blocked |
//!
//! A dead connection is closed. A blocked one goes on waiting.

use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use futures_util::stream::{BoxStream, StreamExt};
use redis::aio::{MultiplexedConnection, PubSubSink};
use redis::{AsyncConnectionConfig, Msg, RedisError, RedisResult};
use tokio::time::{Instant, sleep, sleep_until};

use crate::connection::Connection;
use crate::server::Server;
use crate::target::Target;
use crate::traffic::Traffic;

/// How long a ping waits before a new connection is tried.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the ping may still take once a new connection has worked: a waking server answers in any order.
const GRACE: Duration = Duration::from_secs(4);
/// The first and the longest pause between new connections to a stalled Redis, which must accept them all later.
const PAUSES: (Duration, Duration) = (Duration::from_secs(8), Duration::from_secs(30));
const PING_BYTES: usize = b"*1\r\n$4\r\nPING\r\n".len();
const DEAD: &str = "the connection is silent, although Redis does not keep a new one waiting";

/// The health check of connections to one server.
#[derive(Debug, Clone)]
pub struct HealthCheck {
    target: Target,
    server: Server,
    timeout: Duration,
    interval: Duration,
    /// How much longer a connection may be silent while it awaits no answer.
    idle: Duration,
}

impl HealthCheck {
    /// Each step of connecting may take `timeout`.
    pub fn new(target: &Target, server: Server, timeout: Duration) -> Self {
        HealthCheck {
            interval: target.sockets().health_check_interval,
            idle: Duration::ZERO,
            target: target.clone(),
            server,
            timeout,
        }
    }

    /// Checks only after this silence, instead of `health_check_interval`.
    #[must_use]
    pub fn after(self, interval: Duration) -> Self {
        HealthCheck { interval, ..self }
    }

    /// Checks this much later while no answer is due.
    #[must_use]
    pub fn when_idle(self, idle: Duration) -> Self {
        HealthCheck { idle, ..self }
    }

    /// Opens a connection whose calls all fail once it is dead.
    pub async fn connect(self, config: AsyncConnectionConfig) -> RedisResult<Connection> {
        let (server, timeout) = (self.server.clone(), self.timeout);
        let check = |traffic, commands: MultiplexedConnection| async move {
            let ping = || {
                let mut commands = commands.clone();
                async move { redis::cmd("PING").exec_async(&mut commands).await }
            };
            self.until_dead(&traffic, /* is_subscriber */ false, ping).await;
        };
        server.open(timeout, config, check).await
    }

    /// Opens a connection that only receives messages of channels. Their stream ends once it is dead.
    pub async fn pubsub(self) -> RedisResult<(PubSubSink, BoxStream<'static, Msg>)> {
        let traffic = Traffic::new();
        let (sink, messages) = self.server.open_pubsub(self.timeout, &traffic).await?.split();
        let own = sink.clone();
        let dead = async move {
            let ping = || {
                let mut sink = own.clone();
                async move { sink.ping::<()>().await }
            };
            self.until_dead(&traffic, /* is_subscriber */ true, ping).await;
        };
        Ok((sink, messages.take_until(dead).boxed()))
    }

    /// Pings after each silence of `interval`, and returns when the connection is dead.
    ///
    /// Answers come in order, so an answered ping shows that Redis owes no answer. Hosted servers bill by command, so
    /// pings then pause until the next request. A subscriber sends no requests, and keeps pinging.
    async fn until_dead<Pong>(&self, traffic: &Traffic, is_subscriber: bool, ping: impl Fn() -> Pong)
    where
        Pong: Future<Output = RedisResult<()>>,
    {
        // The number of bytes written up to the last answered ping, and when the first request after that ping left.
        let (mut answered, mut resumed_at) = (None, Instant::now());
        loop {
            let (heard, written, is_idle) = {
                let record = traffic.record();
                (record.heard, record.bytes_written, record.asked.is_none())
            };
            let due =
                heard.max(resumed_at) + self.interval + if is_idle { self.idle } else { Duration::ZERO };
            if answered == Some(written) && !is_subscriber {
                traffic.until_written_beyond(written).await;
                resumed_at = Instant::now();
            } else if Instant::now() < due {
                sleep_until(due.min(Instant::now() + self.interval)).await;
            } else {
                tokio::select! {
                    biased;
                    pong = ping() => match pong {
                        // The socket has failed, or the app's `socket_timeout` has passed.
                        Err(error) if error.is_io_error() => return fail(traffic, &error.to_string()),
                        _ => answered = Some(written.wrapping_add(PING_BYTES)),
                    },
                    () = self.until_only_this_is_silent(traffic) => return fail(traffic, DEAD),
                }
            }
        }
    }

    /// Returns when this connection stays silent although Redis is not stalled.
    async fn until_only_this_is_silent(&self, traffic: &Traffic) {
        let mut pauses = Backoff::new(PAUSES.0, PAUSES.1);
        loop {
            let heard = traffic.record().heard;
            let is_silent = || traffic.record().heard == heard;
            sleep(PING_TIMEOUT).await;
            if !is_silent() {
                sleep(self.interval).await;
                continue;
            }
            let is_stalled = self.is_stalled().await;
            let is_blocked = is_stalled && is_silent();
            if !std::mem::replace(&mut traffic.record().is_blocked, is_blocked) && is_blocked {
                tracing::warn!("{} answers no connection; waiting for it", self.target.display_url());
            }
            sleep(if is_stalled { pauses.pause() } else { GRACE }).await;
            if !is_stalled && is_silent() {
                return;
            }
        }
    }

    /// Whether this is still the current server, and it keeps a new connection waiting.
    async fn is_stalled(&self) -> bool {
        // The probe calls a script hash that does not exist. Unlike a ping, it waits during `CLIENT PAUSE WRITE`.
        let asking = async {
            let mut other = self.server.connect(self.timeout).await?;
            redis::cmd("EVALSHA").arg("0".repeat(40)).arg(0).exec_async(&mut *other).await
        };
        let current = self.target.server(self.timeout).await;
        if current.is_ok_and(|current| current.address != self.server.address) {
            return false;
        }
        asking.await.is_err_and(|error| error.is_timeout() || is_busy(&error))
    }
}

/// Whether a long script blocks the server. The text is checked too, because the redis crate drops the code from the
/// answer to `SELECT`. The text's first word is left out, since it is the server's name, such as Redis or Valkey.
fn is_busy(error: &RedisError) -> bool {
    error.code() == Some("BUSY") || error.to_string().contains(" is busy running ")
}

fn fail(traffic: &Traffic, reason: &str) {
    traffic.record().failure.get_or_insert_with(|| reason.to_owned());
}

#[cfg(test)]
mod tests {
    use redis::{ErrorKind, ServerErrorKind};

    use super::*;

    #[test]
    fn a_server_of_any_name_can_be_busy() {
        let answer = |text: &str| {
            redis::parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap().extract_error().unwrap_err()
        };
        for name in ["Redis", "Valkey"] {
            let text =
                format!("{name} is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.");
            assert!(is_busy(&answer(&format!("BUSY {text}"))), "{name}");
            let kind = ErrorKind::Server(ServerErrorKind::ResponseError);
            assert!(is_busy(&(kind, "Redis server refused to switch database", text).into()), "{name}");
        }
        assert!(!is_busy(&answer("NOSCRIPT No matching script. Please use EVAL.")));
    }
}
