//! The servers of a URL, and which of them will do (libpq's manual, "Specifying Multiple Hosts").

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use uuid::Uuid;

/// Where Debian's and Red Hat's libpq look for the socket.
const DEFAULT_HOST: &str = "/var/run/postgresql";
/// The values of `target_session_attrs`, each with one SQL condition for every pass over the servers.
const TARGETS: [(&str, &[Option<&str>]); 6] = [
    ("any", &[None]),
    ("read-write", &[Some("current_setting('transaction_read_only') = 'off'")]),
    ("read-only", &[Some("current_setting('transaction_read_only') = 'on'")]),
    ("primary", &[Some("NOT pg_is_in_recovery()")]),
    ("standby", &[Some("pg_is_in_recovery()")]),
    ("prefer-standby", &[Some("pg_is_in_recovery()"), None]),
];

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Endpoint {
    Tcp(String, u16),
    Socket(PathBuf),
}

/// An endpoint, with the host name and port that are used to verify its certificate and to look up its password.
#[derive(Clone, Copy)]
pub(crate) struct Server<'a> {
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) name: &'a str,
    pub(crate) port: u16,
}

pub(crate) struct Hosts {
    pub(crate) endpoints: Vec<Endpoint>,
    /// The host name and port of each endpoint. They differ from it for a socket, or if `hostaddr` gives the address.
    names: Vec<(String, u16)>,
    /// What a server must meet, for each pass over the endpoints. `None` accepts any.
    conditions: &'static [Option<&'static str>],
    is_shuffled: bool,
}

impl Hosts {
    pub(crate) fn read(given: &HashMap<String, String>) -> Result<Self, String> {
        let text = |name: &str, default| given.get(name).map_or(default, String::as_str);
        let [mut hosts, mut addresses, ports] =
            ["host", "hostaddr", "port"].map(|name| text(name, "").split(',').collect::<Vec<_>>());
        if !given.contains_key("host") {
            hosts.resize(addresses.len(), "");
        } else if !given.contains_key("hostaddr") {
            addresses.resize(hosts.len(), "");
        } else if addresses.len() != hosts.len() {
            return Err(format!("it has {} values of hostaddr for {} hosts", addresses.len(), hosts.len()));
        }
        if ports.len() != 1 && ports.len() != hosts.len() {
            return Err(format!("it has {} ports for {} hosts", ports.len(), hosts.len()));
        }
        let servers = hosts.iter().zip(addresses).zip(ports.iter().cycle());
        let servers = servers.map(|((host, address), port)| server(host, address, port));
        let (endpoints, names) = servers.collect::<Result<_, _>>()?;
        let target = text("target_session_attrs", "any");
        let (_, conditions) = TARGETS.into_iter().find(|(name, _)| *name == target).ok_or_else(|| {
            format!(
                "target_session_attrs must be one of {}, not {target:?}",
                TARGETS.map(|one| one.0).join(", ")
            )
        })?;
        let is_shuffled = match text("load_balance_hosts", "disable") {
            "disable" => false,
            "random" => true,
            other => return Err(format!("load_balance_hosts must be disable or random, not {other:?}")),
        };
        Ok(Hosts { endpoints, names, conditions, is_shuffled })
    }

    /// The servers in the order in which they are tried, each with the condition that it has to meet.
    pub(crate) fn candidates(&self) -> Vec<(Server<'_>, Option<&str>)> {
        let servers = self.endpoints.iter().zip(&self.names);
        let mut servers: Vec<_> =
            servers.map(|(endpoint, (name, port))| Server { endpoint, name, port: *port }).collect();
        // Random keys shuffle the servers. Otherwise all keys are `None`, and the order stays.
        servers.sort_by_cached_key(|_| self.is_shuffled.then(Uuid::new_v4));
        self.conditions.iter().flat_map(|condition| servers.iter().map(|one| (*one, *condition))).collect()
    }
}

/// One server's endpoint, and its name and port. Empty texts mean "not given". As in SQLAlchemy, `host` may end with
/// its own port, as in `db:5433` or `[::1]:5433`.
fn server(host: &str, address: &str, port: &str) -> Result<(Endpoint, (String, u16)), String> {
    let own = host.rsplit_once(':').filter(|(name, _)| name.ends_with(']') || !name.contains(':'));
    let (host, port) = own.unwrap_or((host, port));
    let number = if port.is_empty() { Some(5432) } else { port.parse().ok().filter(|number| *number > 0) };
    let port = number.ok_or_else(|| format!("port must be a number from 1 to 65535, not {port:?}"))?;
    if !address.is_empty() && address.parse::<IpAddr>().is_err() {
        return Err(format!("hostaddr must be an IP address, not {address:?}"));
    }
    let host = [host.trim_matches(['[', ']']), address].into_iter().find(|one| !one.is_empty());
    let host = host.unwrap_or(DEFAULT_HOST);
    let endpoint = match address {
        "" if host.starts_with('/') => Endpoint::Socket(PathBuf::from(host).join(format!(".s.PGSQL.{port}"))),
        "" => Endpoint::Tcp(host.to_owned(), port),
        _ => Endpoint::Tcp(address.to_owned(), port),
    };
    // As in libpq, the password file calls the default socket `localhost`.
    Ok((endpoint, (if host == DEFAULT_HOST { "localhost" } else { host }.to_owned(), port)))
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Tcp(host, port) => write!(f, "{host} port {port}"),
            Endpoint::Socket(path) => path.display().fmt(f),
        }
    }
}
