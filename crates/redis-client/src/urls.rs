//! Parses the URLs of one Redis: a single URL, or several that name sentinels or cluster nodes.

use celeriac_broker::BrokerUrl;
use celeriac_broker::url::{UrlError, split};

pub const SCHEMES: &[&str] = &[
    "redis",
    "rediss",
    "sentinel",
    "rediscluster",
    "redisscluster",
    "redis+cluster",
    "rediss+cluster",
    "redis+socket",
    "socket",
    "unix",
    "redis+unix",
];

/// Whether the scheme of a URL, or of the first of several, is one of Redis.
pub fn serves(url: &str) -> bool {
    url.split_once(':').is_some_and(|(scheme, _)| Kind::of(&scheme.to_ascii_lowercase()).is_some())
}

/// What the scheme of a URL stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Server,
    Socket,
    Sentinel,
    Cluster,
}

impl Kind {
    fn of(scheme: &str) -> Option<Self> {
        Some(match scheme {
            _ if !SCHEMES.contains(&scheme) => return None,
            "redis" | "rediss" => Kind::Server,
            "sentinel" => Kind::Sentinel,
            _ if scheme.ends_with("cluster") => Kind::Cluster,
            _ => Kind::Socket,
        })
    }
}

/// URLs that name one place: one server, or some of its sentinels, or some nodes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Urls {
    /// The first URL, which gives user, password and database. It has the parameters of all URLs.
    pub first: BrokerUrl,
    /// All hosts with their ports, including those of the first URL.
    pub(crate) hosts: Vec<(String, Option<u16>)>,
    pub(crate) kind: Kind,
    display: String,
}

impl Urls {
    /// Parses kombu's list, which is separated by semicolons (`sentinel://a:26379;sentinel://b:26379/0`), or one URL
    /// with several hosts (`rediscluster://a:6379,b:6379`).
    ///
    /// # Errors
    /// When a URL is invalid, or several hosts are given for a scheme that takes one.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let mut urls = Vec::new();
        for url in split(text) {
            for url in hosts(&url) {
                urls.push(BrokerUrl::parse(&url)?);
            }
        }
        Self::new(urls)
    }

    fn new(urls: Vec<BrokerUrl>) -> Result<Self, UrlError> {
        let display = urls.iter().map(BrokerUrl::to_string).collect::<Vec<_>>().join(";");
        let fail = |reason: &str| UrlError { url: display.clone(), reason: reason.to_owned() };
        let hosts: Vec<_> = urls.iter().map(|url| (url.host.clone(), url.port)).collect();
        let mut urls = urls.into_iter();
        let mut first = urls.next().ok_or_else(|| fail("it is empty"))?;
        let kind = Kind::of(&first.scheme).ok_or_else(|| {
            fail("its scheme must be redis, rediss, redis+socket, sentinel or rediscluster")
        })?;
        for other in urls {
            if other.scheme != first.scheme {
                return Err(fail("its parts have different schemes"));
            }
            for (name, value) in other.query {
                if first.parameter(&name).is_none() {
                    first.query.push((name, value));
                }
            }
        }
        if hosts.len() > 1 && !matches!(kind, Kind::Sentinel | Kind::Cluster) {
            return Err(fail("only sentinel:// and rediscluster:// may have several hosts"));
        }
        Ok(Urls { first, hosts, kind, display })
    }

    /// A parameter, from the first URL that has it; `None` when it is missing or empty.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.first.parameter(name).filter(|value| !value.is_empty())
    }

    pub fn error(&self, reason: impl ToString) -> UrlError {
        UrlError { url: self.display.clone(), reason: reason.to_string() }
    }

    /// The URLs for people to read, without passwords and parameters.
    pub fn display_url(&self) -> &str {
        &self.display
    }
}

/// One URL for each host of a URL whose hosts are separated by commas.
fn hosts(url: &str) -> Vec<String> {
    let Some((scheme, rest)) = url.split_once("://") else { return vec![url.to_owned()] };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, rest) = rest.split_at(end);
    let (credentials, addresses) = match authority.rfind('@') {
        Some(at) => authority.split_at(at + 1),
        None => ("", authority),
    };
    addresses.split(',').map(|address| format!("{scheme}://{credentials}{address}{rest}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_hosts_are_one_place() {
        for text in [
            "sentinel://me:p%2C;w@a:1/2;sentinel://b/?master_name=m",
            "sentinel://me:p%2C;w@a:1,b/2?master_name=m",
        ] {
            let urls = Urls::parse(text).unwrap();
            assert_eq!(urls.hosts, [("a".to_owned(), Some(1)), ("b".to_owned(), None)], "{text}");
            assert_eq!((urls.first.password.as_deref(), urls.first.path.as_str()), (Some("p,;w"), "2"));
            assert_eq!(urls.parameter("master_name"), Some("m"));
            let display = urls.display_url();
            assert!(display.starts_with("sentinel://me:**@a:1/2;sentinel://"), "{display}");
        }
        assert_eq!(Urls::parse("redis://h:1/5?x=1").unwrap().display_url(), "redis://h:1/5");
    }

    #[test]
    fn urls_of_different_places_are_refused() {
        for text in ["redis://a,b", "sentinel://u:secret@a;redis://b", "amqp://a", "redis://u:secret@a:x", ""]
        {
            let error = Urls::parse(text).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn schemes_of_redis_are_recognized() {
        for url in ["redis://", "REDISS://h", "redis+socket:///x", "unix:///x", "sentinel://a;sentinel://b"] {
            assert!(serves(url), "{url}");
        }
        assert!(!serves("amqp://h") && !serves("redis"));
    }
}
