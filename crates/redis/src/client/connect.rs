//! Opens the socket of a connection and agrees on a protocol.
//!
//! With RESP3 one socket is enough. A server without it (before Redis 6, or behind a proxy) sends messages of fan-out
//! exchanges over a second socket, and does not notify of changed lists, so these are polled.

use std::sync::atomic::Ordering::Relaxed;

use celeriac_broker::Error;
use celeriac_redis_client::{
    Connection, HealthCheck, Server, is_misplaced, is_token_refused, remedy_for_cluster,
};
use redis::{AsyncConnectionConfig, ProtocolVersion, PushInfo, RedisError, RedisResult};
use tokio::sync::mpsc;

use crate::endpoint::Endpoint;
use crate::error::connect_error;

/// An open socket.
pub(super) struct Socket {
    pub server: Server,
    pub connection: Connection,
    /// Whether it speaks RESP3.
    pub has_pushes: bool,
}

/// Finds the server and connects; `pushes` receives what Redis sends unasked.
pub(super) async fn connect(
    endpoint: &Endpoint,
    pushes: mpsc::UnboundedSender<PushInfo>,
) -> RedisResult<Socket> {
    let (target, timeout) = (&endpoint.target, endpoint.keys.options.socket_connect_timeout);
    // With `polling_interval`, an idle worker sends nothing for a long *doze*. The health check must not ping then.
    let doze = endpoint.doze().unwrap_or_default();
    let checked = |server: &Server| HealthCheck::new(target, server.clone(), timeout).when_idle(doze);
    let config = || AsyncConnectionConfig::new().set_response_timeout(target.sockets().timeout);
    let server = target.server(timeout).await?.speaking(ProtocolVersion::RESP3);
    let with_pushes = || {
        let (server, connecting) =
            (server.clone(), checked(&server).connect(config().set_push_sender(pushes.clone())));
        async move { connecting.await.map(|connection| Socket { server, connection, has_pushes: true }) }
    };
    // RESP3 begins with `HELLO`. Servers and proxies refuse that with varying errors, so any refusal leads to an
    // attempt with RESP2, which shows whether `HELLO` was the cause.
    let refusal = match with_pushes().await {
        Err(error) if is_answer(&error) => error,
        socket => return socket,
    };
    let plain = server.clone().speaking(ProtocolVersion::RESP2);
    match checked(&plain).connect(config()).await {
        // RESP3 gets a second attempt, since its refusal may have had a passing cause, such as an old token.
        Ok(connection) => match with_pushes().await {
            Err(error) if is_answer(&error) => Ok(Socket { server: plain, connection, has_pushes: false }),
            socket => socket,
        },
        // Both logins have failed. Only the first error says why, since the redis crate hides the reason in RESP2.
        Err(error) if is_answer(&error) && matches!(refusal.code(), Some("NOAUTH" | "WRONGPASS")) => {
            Err(refusal)
        }
        Err(error) => Err(error),
    }
}

/// Whether the right server was reached, and has refused the handshake.
fn is_answer(error: &RedisError) -> bool {
    is_token_refused(error) || !(error.is_io_error() || error.is_timeout() || is_misplaced(error))
}

/// The error of a connection that could not be opened. It names the remedy if a URL of one server has led to a cluster.
pub(super) fn refusal(endpoint: &Endpoint, error: &RedisError) -> Error {
    let broker = endpoint.target.display_url();
    match remedy_for_cluster(error).filter(|_| !endpoint.target.is_cluster()) {
        None => connect_error(broker, error),
        Some(reason) if error.code() == Some("MOVED") && endpoint.retries_moved.load(Relaxed) => {
            Error::Connect { broker: broker.to_owned(), reason }
        }
        Some(reason) => Error::AccessRefused { broker: broker.to_owned(), reason },
    }
}
