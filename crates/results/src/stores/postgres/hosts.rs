//! The servers of a URL, and which of them will do (libpq's manual, "Specifying Multiple Hosts").

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;

use uuid::Uuid;

/// Where Debian's and Red Hat's libpq look for the socket.
const DEFAULT_HOST: &str = "/var/run/postgresql";
/// The values of `target_session_attrs`, with their conditions in SQL.
const TARGETS: [(&str, &[Option<&str>]); 6] = [
    ("any", &[None]),
    ("read-write", &[Some("current_setting('transaction_read_only') = 'off'")]),
    ("read-only", &[Some("current_setting('transaction_read_only') = 'on'")]),
    ("primary", &[Some("NOT pg_is_in_recovery()")]),
    ("standby", &[Some("pg_is_in_recovery()")]),
    ("prefer-standby", &[Some("pg_is_in_recovery()"), None]),
];

/// Where a server listens.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Endpoint {
    Tcp(String, u16),
    Socket(PathBuf),
}

pub(super) struct Hosts {
    pub(super) endpoints: Vec<Endpoint>,
    /// One for each pass over the endpoints.
    conditions: &'static [Option<&'static str>],
    is_shuffled: bool,
}

impl Hosts {
    pub(super) fn read(given: &HashMap<String, String>) -> Result<Self, String> {
        let text = |name: &str, default| given.get(name).map_or(default, String::as_str);
        let [hosts, ports] = ["host", "port"].map(|name| text(name, "").split(',').collect::<Vec<_>>());
        if ports.len() != 1 && ports.len() != hosts.len() {
            return Err(format!("it has {} ports for {} hosts", ports.len(), hosts.len()));
        }
        let endpoints = hosts.iter().zip(ports.iter().cycle()).map(|(host, port)| endpoint(host, port));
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
        Ok(Hosts { endpoints: endpoints.collect::<Result<_, _>>()?, conditions, is_shuffled })
    }

    /// The servers in the order in which they are tried, each with the condition that it has to meet.
    pub(super) fn candidates(&self) -> Vec<(&Endpoint, Option<&str>)> {
        let mut endpoints: Vec<_> = self.endpoints.iter().collect();
        endpoints.sort_by_cached_key(|_| self.is_shuffled.then(Uuid::new_v4));
        self.conditions.iter().flat_map(|condition| endpoints.iter().map(|one| (*one, *condition))).collect()
    }
}

/// As in SQLAlchemy, a host may have its own port.
fn endpoint(host: &str, port: &str) -> Result<Endpoint, String> {
    let own = host.rsplit_once(':').filter(|(name, _)| name.ends_with(']') || !name.contains([':', '/']));
    let (host, port) = own.unwrap_or((host, port));
    let number = if port.is_empty() { Some(5432) } else { port.parse().ok().filter(|number| *number > 0) };
    let port = number.ok_or_else(|| format!("port must be a number from 1 to 65535, not {port:?}"))?;
    let host = if host.is_empty() { DEFAULT_HOST } else { host };
    Ok(if host.starts_with('/') {
        Endpoint::Socket(PathBuf::from(host).join(format!(".s.PGSQL.{port}")))
    } else {
        Endpoint::Tcp(host.trim_matches(['[', ']']).to_owned(), port)
    })
}

/// Rewrites `//a:1,b:2/shop`, which is no URL for others than libpq.
pub(in crate::stores) fn with_hosts_as_parameter(url: &str) -> String {
    let start = url.find("//").map_or(url.len(), |at| at + 2);
    let (head, rest) = url.split_at(url[start..].find(['/', '?']).map_or(url.len(), |at| start + at));
    let (login, hosts) = head.split_at(head.rfind('@').map_or(start, |at| at + 1));
    // With an `@` further on, these may be letters of a password, which errors must still hide.
    if !hosts.contains(',') || rest.contains('@') {
        return url.to_owned();
    }
    format!("{login}{rest}{}host={hosts}", if rest.contains('?') { '&' } else { '?' })
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Tcp(host, port) => write!(f, "{host} port {port}"),
            Endpoint::Socket(path) => path.display().fmt(f),
        }
    }
}
