//! redis-py's options for its sockets (`redis/connection.py`), read from the parameters of a URL.

use std::time::Duration;

use celeriac_broker::dial::TcpOptions;
use celeriac_broker::url::UrlError;

use crate::urls::Urls;

/// kombu's default.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(25);
/// The default TCP user timeout, unless `socket_timeout` is longer. kombu notices a dead host in 26 to 51 s.
const HOST_SILENCE: Duration = Duration::from_secs(30);
/// The default and the upper limit of [`SocketOptions::handshake_timeout`].
const HANDSHAKE_DEFAULT: Duration = Duration::from_secs(5);
const HANDSHAKE_MAX: Duration = Duration::from_secs(30);
/// Longer times would overflow the clock, or the kernel's milliseconds.
const LONGEST: Duration = Duration::from_secs(24 * 86_400);

/// The socket options that the broker, the result store and the limit store have in common.
#[derive(Debug, Clone)]
pub struct SocketOptions {
    /// `socket_timeout`, if it is set.
    pub timeout: Option<Duration>,
    /// `socket_connect_timeout`, if it is set.
    pub connect_timeout: Option<Duration>,
    /// The silence before a ping.
    pub health_check_interval: Duration,
    pub(crate) client_name: Option<String>,
    pub(crate) tcp: TcpOptions,
}

impl SocketOptions {
    /// Whether the kernel probes an idle socket.
    pub fn has_keepalive(&self) -> bool {
        self.tcp.keepalive
    }

    /// The least time for TLS and for the login: `socket_timeout` up to 30 s, or else 5 s if `socket_connect_timeout` is set.
    /// redis-py applies `socket_connect_timeout` only to TCP, so apps choose one that is too short for a login.
    pub(crate) fn handshake_timeout(&self) -> Duration {
        self.timeout
            .or(self.connect_timeout.and(Some(HANDSHAKE_DEFAULT)))
            .unwrap_or_default()
            .min(HANDSHAKE_MAX)
    }

    pub(crate) fn read(urls: &Urls, warnings: &mut Vec<String>) -> Result<Self, UrlError> {
        let mut seconds = |name| {
            let text = urls.parameter(name)?;
            let seconds = text.parse().ok().filter(|seconds: &f64| *seconds >= 0.001);
            if seconds.is_none() {
                warnings.push(format!("{name}={text} is treated as not set"));
            }
            seconds.map(|seconds| Duration::from_secs_f64(seconds.min(LONGEST.as_secs_f64())))
        };
        let is_off = |flag: &str| matches!(&*flag.to_ascii_lowercase(), "0" | "f" | "false" | "n" | "no");
        let (timeout, mut tcp) = (seconds("socket_timeout"), TcpOptions::default());
        tcp.keepalive = !urls.parameter("socket_keepalive").is_some_and(is_off);
        tcp.user_timeout = HOST_SILENCE.max(timeout.unwrap_or_default());
        Ok(SocketOptions {
            timeout,
            connect_timeout: seconds("socket_connect_timeout"),
            health_check_interval: seconds("health_check_interval").unwrap_or(HEALTH_CHECK_INTERVAL),
            client_name: urls.parameter("client_name").map(str::to_owned),
            tcp: tcp.read(&urls.first.query).map_err(|reason| urls.error(reason))?,
        })
    }
}

/// The parameters that never get the warning that they have no effect. Two of them are satisfied without being read:
/// `max_connections`, since commands share one connection, and `retry_on_timeout`, since timeouts are always retried.
const COMMON: [&str; 19] = [
    "client_name",
    "credential_provider",
    "db",
    "master_name",
    "max_connections",
    "min_other_sentinels",
    "password",
    "retry_on_timeout",
    "sentinel_password",
    "sentinel_username",
    "socket_connect_timeout",
    "socket_keepalive",
    "tcp_keepcnt",
    "tcp_keepidle",
    "tcp_keepintvl",
    "tcp_nodelay",
    "tcp_user_timeout",
    "username",
    "virtual_host",
];

/// Whether this crate takes care of a parameter.
pub(crate) fn is_common(name: &str) -> bool {
    COMMON.contains(&name) || name.trim_start_matches("sentinel_").starts_with("ssl")
}
