//! Checks whether a broker is reachable, with nothing more than a TCP connection.

use std::time::Duration;

use celeriac_broker::dial::{Dialer, TcpOptions};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

/// The time limit for connecting. It is short, since the system repeats a packet that was lost while the
/// server was down only after a longer time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A proxy without a broker accepts a connection, but closes it within this time.
const HANG_UP: Duration = Duration::from_millis(100);

/// Whether a server accepts a connection and keeps it open. RabbitMQ sends nothing before the client does,
/// and does not log a client that leaves without sending anything.
pub(crate) async fn is_open(host: &str, port: u16) -> bool {
    match Dialer::new(CONNECT_TIMEOUT, TcpOptions::default()).connect(host, port).await {
        Ok(mut socket) => timeout(HANG_UP, socket.read_u8()).await.is_err(),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_proxy_without_a_broker_is_no_broker() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (is_open, accepted) = tokio::join!(is_open("127.0.0.1", port), listener.accept());
        assert!(is_open);
        drop(accepted);
        let hang_up = async { drop(listener.accept().await) };
        let (is_open, ()) = tokio::join!(super::is_open("127.0.0.1", port), hang_up);
        assert!(!is_open);
        drop(listener);
        assert!(!super::is_open("127.0.0.1", port).await);
    }
}
