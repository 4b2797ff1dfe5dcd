//! Opens the TCP connections to RabbitMQ and Redis.
//!
//! As in py-amqp (`amqp/transport.py`) and redis-py (`redis/connection.py`), the look-up of a name has no time limit but
//! that of the system's resolver. Each address, and each step of a handshake, has the whole timeout for itself. A caller
//! therefore puts no timer around an attempt.

mod options;
mod socket;

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

pub use self::options::TcpOptions;
pub use self::socket::Socket;

/// After this time the next address is tried as well (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dialer {
    pub timeout: Duration,
    pub tcp: TcpOptions,
}

impl Dialer {
    pub fn new(timeout: Duration, tcp: TcpOptions) -> Self {
        Dialer { timeout, tcp }
    }

    /// Connects to the first address of a host that answers. An IPv6 address has no brackets.
    ///
    /// # Errors
    /// That of the resolver, or of the address that has failed last.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Socket> {
        Socket::new(self.first(lookup_host((host, port)).await?).await?, &self.tcp)
    }

    /// Waits for one step of a handshake.
    ///
    /// # Errors
    /// That of the step, or [`ErrorKind::TimedOut`].
    pub async fn step<T, E: From<io::Error>>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        timeout(self.timeout, step).await.unwrap_or_else(|_| {
            let reason = format!("no answer within {} s", self.timeout.as_secs_f64());
            Err(io::Error::new(ErrorKind::TimedOut, reason).into())
        })
    }

    /// Races the addresses. Each starts after the previous one has failed or has had its head start.
    async fn first(&self, addresses: impl Iterator<Item = SocketAddr>) -> io::Result<TcpStream> {
        let (mut addresses, mut attempts) = (addresses.peekable(), FuturesUnordered::new());
        let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
        loop {
            attempts.extend(addresses.next().map(|address| self.step(TcpStream::connect(address))));
            tokio::select! {
                ended = attempts.next() => match ended {
                    Some(Ok(stream)) => return Ok(stream),
                    Some(Err(error)) => last = error,
                    None => return Err(last),
                },
                () = sleep(HEAD_START), if addresses.peek().is_some() => {}
            }
        }
    }
}
