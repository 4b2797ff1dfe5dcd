//! Opens the socket of a connection and agrees on a protocol.
//!
//! With RESP3 one socket is enough. A server without it (before Redis 6) sends messages of fan-out exchanges over a
//! second socket, and does not notify of changed lists, so these are polled.

use celeriac_redis_client::{Connection, HealthCheck, Server};
use redis::{AsyncConnectionConfig, ErrorKind, ProtocolVersion, PushInfo, RedisError, RedisResult};
use tokio::sync::mpsc;

use crate::endpoint::Endpoint;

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
    // The silence of a worker that dozes would cost it a ping each time.
    let doze = endpoint.doze().unwrap_or_default();
    let checked = |server: &Server| HealthCheck::new(target, server.clone(), timeout).when_idle(doze);
    let config = || AsyncConnectionConfig::new().set_response_timeout(target.sockets().timeout);
    let server = target.server(timeout).await?.speaking(ProtocolVersion::RESP3);
    match checked(&server).connect(config().set_push_sender(pushes)).await {
        Err(error) if lacks_resp3(&error) => {
            let server = server.speaking(ProtocolVersion::RESP2);
            let connection = checked(&server).connect(config()).await?;
            Ok(Socket { server, connection, has_pushes: false })
        }
        connection => Ok(Socket { server, connection: connection?, has_pushes: true }),
    }
}

/// Whether this error is how a server without RESP3 answers `HELLO`.
fn lacks_resp3(error: &RedisError) -> bool {
    error.kind() == ErrorKind::RESP3NotSupported
        || error.code() == Some("NOPROTO")
        || error.to_string().contains("unknown command 'HELLO'")
        || error.to_string().contains("unknown command `HELLO`")
}
