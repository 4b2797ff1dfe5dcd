//! The options of a TCP socket.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// Each supported option: its number in Python's `socket` on Linux, its parameter in a URL, and the least and the
/// greatest value that Linux accepts.
const KNOWN: [(u32, &str, u32, u32); 5] = [
    (1, "tcp_nodelay", 0, u32::MAX),
    (4, "tcp_keepidle", 1, 32767),
    (5, "tcp_keepintvl", 1, 32767),
    (6, "tcp_keepcnt", 1, 127),
    (18, "tcp_user_timeout", 0, i32::MAX.cast_unsigned()),
];

/// The defaults are py-amqp's, except for `user_timeout`. py-amqp's one second ends a connection after three lost
/// packets.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TcpOptions {
    pub nodelay: bool,
    pub keepalive: bool,
    pub keepalive_idle: Duration,
    pub keepalive_interval: Duration,
    pub keepalive_count: u32,
    /// The connection is dead when the server's host has acknowledged nothing for so long. Zero leaves it to the system.
    pub user_timeout: Duration,
}

impl Default for TcpOptions {
    fn default() -> Self {
        TcpOptions {
            nodelay: true,
            keepalive: true,
            keepalive_idle: Duration::from_secs(60),
            keepalive_interval: Duration::from_secs(10),
            keepalive_count: 9,
            user_timeout: Duration::from_secs(10),
        }
    }
}

impl TcpOptions {
    /// The URL parameter for an option's number, which is a key in the dict `socket_settings` or
    /// `socket_keepalive_options`.
    pub fn parameter(number: &str) -> Option<&'static str> {
        let known =
            KNOWN.iter().find(|(known, ..)| cfg!(target_os = "linux") && number.parse() == Ok(*known));
        known.map(|(_, name, ..)| *name)
    }

    pub fn knows(parameter: &str) -> bool {
        KNOWN.iter().any(|(_, name, ..)| *name == parameter)
    }

    /// Applies the parameters of a URL that [`parameter`](Self::parameter) can name. They have the units of Linux.
    ///
    /// # Errors
    /// A description of the first invalid one.
    pub fn read(mut self, query: &[(String, String)]) -> Result<Self, String> {
        for (_, name, least, most) in KNOWN {
            let Some((_, text)) = query.iter().find(|(given, _)| given == name) else { continue };
            let value = text.parse().or_else(|_| text.parse::<bool>().map(u32::from)).ok();
            let value = value
                .filter(|value| (least..=most).contains(value))
                .ok_or_else(|| format!("{name} must be a whole number from {least} to {most}"))?;
            match name {
                "tcp_nodelay" => self.nodelay = value != 0,
                "tcp_keepidle" => self.keepalive_idle = Duration::from_secs(value.into()),
                "tcp_keepintvl" => self.keepalive_interval = Duration::from_secs(value.into()),
                "tcp_keepcnt" => self.keepalive_count = value,
                _ => self.user_timeout = Duration::from_millis(value.into()),
            }
        }
        Ok(self)
    }

    pub(super) fn apply(&self, stream: &TcpStream) -> io::Result<()> {
        if self.keepalive {
            let keepalive = TcpKeepalive::new()
                .with_time(self.keepalive_idle)
                .with_interval(self.keepalive_interval)
                .with_retries(self.keepalive_count);
            // Some emulations of Linux lack these options. A connection works without them.
            let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
        }
        stream.set_nodelay(self.nodelay)
    }
}
