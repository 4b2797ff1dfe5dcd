//! Turns parsed URLs into a [`Target`], and finds the server that currently has its keys.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use celeriac_broker::lock::lock;
use celeriac_broker::url::UrlError;
use redis::RedisResult;

use crate::access::Access;
use crate::cluster::{self, Cluster};
use crate::credentials::{Credentials, Provider};
use crate::dialect::Dialect;
use crate::discovery::watched_master;
use crate::failure::is_refused;
use crate::sentinel::Sentinels;
use crate::server::{Address, Server};
use crate::sockets::{SocketOptions, is_common};
use crate::tls::{self, Tls};
use crate::urls::{Kind, Urls};

/// Time between two checks whether Redis is reachable, behind sentinels and in clusters: each check logs in at several
/// of them. A single server needs no such pause, since one that is down refuses the connection at next to no cost.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The option of a cluster that precedes `global_keyprefix`.
pub const HASH_TAG: &str = "hash_tag";

/// One Redis: a server, the master that sentinels name, or the node of a cluster that has the keys. It holds no open
/// connection.
#[derive(Debug, Clone)]
pub struct Target {
    place: Place,
    access: Access,
    sockets: Arc<SocketOptions>,
    /// When it was last checked whether Redis is reachable, and the result.
    last_check: Arc<Mutex<Option<(Instant, bool)>>>,
    /// Logged at the first use, since a program reads its URLs before it sets up its log.
    warnings: Arc<Mutex<Vec<String>>>,
    database: i64,
    prefix: String,
    display: String,
}

#[derive(Debug, Clone)]
enum Place {
    Server(Address),
    Sentinel(Arc<Sentinels>),
    Cluster(Arc<Cluster>),
}

impl Target {
    /// Reads URLs. `prefix` is `global_keyprefix`, which precedes every key.
    ///
    /// # Errors
    /// When a URL is invalid, a file that it names cannot be read, or a cluster's prefix has no hash tag.
    pub fn read(urls: &Urls, dialect: Dialect, prefix: Option<&str>) -> Result<Self, UrlError> {
        let mut warnings = Vec::new();
        if let Some(name) = urls.parameter("credential_provider") {
            warnings.push(format!("credential_provider {name} works in Python apps only"));
        }
        let database = dialect.database(urls)?;
        let sockets = Arc::new(SocketOptions::read(urls, &mut warnings)?);
        let mut access = Access {
            tcp: sockets.tcp.clone(),
            handshake_timeout: sockets.handshake_timeout(),
            login: dialect.credentials(urls).set_db(database),
            tls: tls(urls)?,
            ..Access::default()
        };
        let hosts = || {
            let host = |(host, port): &(String, Option<u16>)| {
                let host = if host.is_empty() { dialect.host() } else { host };
                (host.to_owned(), port.unwrap_or(dialect.port(urls.kind)))
            };
            urls.hosts.iter().map(host).collect::<Vec<_>>()
        };
        let mut prefix = prefix.unwrap_or_default().to_owned();
        let place = match urls.kind {
            Kind::Socket => {
                Place::Server(Address::Unix(format!("/{}", urls.first.path.trim_start_matches('/')).into()))
            }
            Kind::Server => {
                let (host, port) =
                    hosts().into_iter().next().ok_or_else(|| urls.error("it names no host"))?;
                Place::Server(Address::Tcp(host, port))
            }
            Kind::Sentinel => Place::Sentinel(Arc::new(Sentinels::read(urls, hosts())?)),
            Kind::Cluster => {
                if database != 0 {
                    return Err(urls.error("a Redis cluster has only database 0"));
                }
                if urls.hosts.iter().any(|(host, _)| host.is_empty()) {
                    return Err(urls.error("it names no host"));
                }
                let hash_tag = urls.parameter(HASH_TAG).unwrap_or_default();
                prefix = cluster::prefix(hash_tag, &prefix).map_err(|reason| urls.error(reason))?;
                access.alias = Some(urls.first.host.clone());
                Place::Cluster(Arc::new(Cluster::new(hosts(), prefix.clone())))
            }
        };
        let display = urls.display_url().to_owned();
        let warnings = Arc::new(Mutex::new(warnings));
        Ok(Target { place, access, sockets, warnings, last_check: Arc::default(), database, prefix, display })
    }

    /// Queues a warning for each URL parameter that nobody reads. `own` lists those that the caller reads itself.
    pub fn warn_of_unread(&self, urls: &Urls, own: &[&str]) {
        let is_read =
            |name: &str| is_common(name) || own.contains(&name) || (name == HASH_TAG && self.is_cluster());
        let unread = urls.first.query.iter().filter(|(name, _)| !is_read(name));
        lock(&self.warnings).extend(unread.map(|(name, _)| format!("the parameter {name} has no effect")));
    }

    /// Takes user and password from `ask` instead of the URL. It is called for each new connection, but not for those
    /// to sentinels. Its failure, and a refusal of its answer, count as temporary.
    #[must_use]
    pub fn credential_provider<Answer>(mut self, ask: impl Fn() -> Answer + Send + Sync + 'static) -> Self
    where
        Answer: Future<Output = Result<Credentials, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        self.access.provider = Some(Provider::new(ask));
        self
    }

    /// Makes connecting fail on a read-only replica, which then does not count as reachable either. The test is a write
    /// to `sorted_set` that changes nothing, so the Redis user needs the permission for that key.
    #[must_use]
    pub fn refuse_replicas(mut self, sorted_set: String) -> Self {
        self.access.write_probe = Some(sorted_set);
        self
    }

    pub fn sockets(&self) -> &SocketOptions {
        &self.sockets
    }

    pub fn is_sentinel(&self) -> bool {
        matches!(self.place, Place::Sentinel(_))
    }

    pub fn is_cluster(&self) -> bool {
        matches!(self.place, Place::Cluster(_))
    }

    pub fn database(&self) -> i64 {
        self.database
    }

    /// What precedes every key: the prefix that was given, or the one that a cluster needs.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The URLs for people to read, without passwords and parameters.
    pub fn display_url(&self) -> &str {
        &self.display
    }

    /// The server that has the keys now. Sentinels or cluster nodes are asked; each connection and each answer may
    /// take as long as `timeout`.
    ///
    /// # Errors
    /// When none of them knows the server, with the answer of each.
    pub async fn server(&self, timeout: Duration) -> RedisResult<Server> {
        lock(&self.warnings).drain(..).for_each(|warning| tracing::warn!("{}: {warning}", self.display));
        match &self.place {
            Place::Server(address) => {
                Ok(Server { address: address.clone(), access: self.access.clone(), watch: None })
            }
            Place::Sentinel(sentinels) => watched_master(sentinels.clone(), &self.access, timeout).await,
            Place::Cluster(cluster) => watched_master(cluster.clone(), &self.access, timeout).await,
        }
    }

    /// Whether the server that has the keys accepts commands; one that still loads its data does not. A server that
    /// refuses the login counts as reachable, so that callers do not poll it with a wrong password.
    ///
    /// Sentinels, clusters and credential providers are asked at most once a second; in between the last answer counts.
    pub async fn is_reachable(&self, timeout: Duration) -> bool {
        let asks_others = !matches!(self.place, Place::Server(_)) || self.access.provider.is_some();
        if asks_others
            && let Some((at, last)) = *lock(&self.last_check)
            && at.elapsed() < CHECK_INTERVAL
        {
            return last;
        }
        let ping = async {
            let mut server = self.server(timeout).await?.connect(timeout).await?;
            redis::cmd("PING").query_async::<redis::Value>(&mut *server).await
        };
        let is_reachable = ping.await.err().is_none_or(|error| is_refused(&error));
        *lock(&self.last_check) = Some((Instant::now(), is_reachable));
        is_reachable
    }
}

/// The TLS options, if the URL asks for TLS: by `rediss://`, or for sentinels and clusters by its `ssl*` parameters.
fn tls(urls: &Urls) -> Result<Option<Tls>, UrlError> {
    let is_requested = match urls.kind {
        Kind::Sentinel => tls::is_requested(urls, /* prefix of parameters */ ""),
        Kind::Cluster if tls::is_requested(urls, "") => true,
        Kind::Server | Kind::Cluster => urls.first.scheme.starts_with("rediss"),
        Kind::Socket => false,
    };
    is_requested.then(|| Tls::read(urls, "")).transpose()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn read(url: &str, dialect: Dialect) -> Result<Target, UrlError> {
        Target::read(&Urls::parse(url)?, dialect, None)
    }

    fn server(target: &Target) -> Server {
        target.server(Duration::ZERO).now_or_never().expect("nobody is asked").unwrap()
    }

    #[test]
    fn urls_are_read_like_kombu_and_celery() {
        use Dialect::{Celery, Kombu};
        for (url, dialect, address, database) in [
            ("redis://", Kombu, "127.0.0.1:6379", 0),
            ("redis://", Celery, "localhost:6379", 0),
            ("redis://h:1/5", Kombu, "h:1", 5),
            ("redis://h:1/5", Celery, "h:1", 5),
            ("redis://h//7", Kombu, "h:6379", 7),
            ("redis://h/5?db=6", Celery, "h:6379", 6),
            ("redis+socket:///run/r.sock?virtual_host=3", Kombu, "/run/r.sock", 3),
            ("redis+socket:///run/r.sock?virtual_host=3", Celery, "/run/r.sock", 3),
            ("unix:///run/r.sock", Kombu, "/run/r.sock", 0),
            ("socket:///run/r.sock", Celery, "/run/r.sock", 0),
        ] {
            let target = read(url, dialect).unwrap();
            let server = server(&target);
            let found = match &server.address {
                Address::Tcp(host, port) => format!("{host}:{port}"),
                Address::Unix(path) => path.display().to_string(),
            };
            assert_eq!(found, address, "{url}");
            assert_eq!((server.access.login.db(), target.database()), (database, database), "{url}");
        }
        for (dialect, user, password) in [(Kombu, "us@er", "p/w"), (Celery, "u", "p")] {
            let target = read("redis://us%40er:p%2Fw@h?username=u&password=p", dialect).unwrap();
            let server = server(&target).access.login;
            assert_eq!((server.username(), server.password()), (Some(user), Some(password)));
        }
    }

    #[test]
    fn errors_of_invalid_urls_hide_the_password() {
        for (url, reason) in [
            ("redis://u:secret@h/x", "must be a number"),
            ("redis://u:secret@h/-1", "must be a number"),
            ("redis+cluster://u:secret@h/1", "database 0"),
            ("redis+cluster://u:secret@h,i", ""),
            ("rediscluster://u:secret@h;rediscluster://i", ""),
            ("rediscluster://u:secret@:7000", "names no host"),
            ("sentinel://u:secret@h", "master_name"),
            ("sentinel://u:secret@h?master_name=m&min_other_sentinels=x", "min_other_sentinels"),
        ] {
            match read(url, Dialect::Kombu) {
                Err(error) => {
                    let error = error.to_string();
                    assert!(error.contains(reason) && !error.contains("secret"), "{error}");
                }
                Ok(target) => assert!(reason.is_empty() && !target.display_url().contains("secret"), "{url}"),
            }
        }
    }

    #[tokio::test]
    async fn sentinels_are_not_asked_at_each_check() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let target = read(&format!("sentinel://127.0.0.1:{port}?master_name=m"), Dialect::Kombu).unwrap();
        let timeout = Duration::from_secs(10);
        let hang_up = async { drop(listener.accept().await.unwrap()) };
        let begun = Instant::now();
        assert!(!tokio::join!(target.is_reachable(timeout), hang_up).0);
        let (at, was_reachable) = target.last_check.lock().unwrap().expect("the answer is kept");
        assert!(at >= begun);
        // The answer stays fresh, however slow this test is.
        *target.last_check.lock().unwrap() = Some((at + Duration::from_secs(3600), was_reachable));
        // The listener accepts no second connection, so another login would wait until it times out.
        let other = target.clone();
        assert!(
            !tokio::time::timeout(timeout / 2, other.is_reachable(timeout)).await.expect("the last answer")
        );
    }

    #[test]
    fn all_keys_of_a_cluster_share_a_hash_tag() {
        let urls = Urls::parse("redis+cluster://h").unwrap();
        let prefix =
            |given| Target::read(&urls, Dialect::Kombu, given).map(|target| target.prefix().to_owned());
        assert_eq!(prefix(None).unwrap(), "{celeriac}");
        assert_eq!(prefix(Some("my{app}:")).unwrap(), "my{app}:");
        for tag in ["shop", "{shop}"] {
            let urls = Urls::parse(&format!("rediscluster://h?hash_tag={tag}")).unwrap();
            assert_eq!(Target::read(&urls, Dialect::Kombu, Some("a:")).unwrap().prefix(), "{shop}a:");
        }
        for wrong in ["app:", "{}app", "}{"] {
            assert!(prefix(Some(wrong)).unwrap_err().to_string().contains("global_keyprefix"), "{wrong}");
        }
    }
}
