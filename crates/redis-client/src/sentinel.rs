//! Sentinels, which name the master (`kombu/transport/redis.py`, `SentinelChannel`; `celery/backends/redis.py`,
//! `SentinelBackend`; redis-py's `Sentinel.discover_master`).

use std::collections::HashMap;
use std::time::Duration;

use celeriac_broker::url::UrlError;
use redis::{ErrorKind, RedisConnectionInfo, RedisError, RedisResult, Value, cmd};

use crate::access::Access;
use crate::discovery::{Discovery, ask_hosts, at};
use crate::failure::is_refused;
use crate::server::Server;
use crate::tls::{self, Tls};
use crate::urls::Urls;

#[derive(Debug)]
pub(crate) struct Sentinels {
    hosts: Vec<(String, u16)>,
    /// The login and TLS for the sentinels themselves.
    own: Access,
    master_name: String,
    min_other_sentinels: usize,
}

impl Discovery for Sentinels {
    /// The first server that a sentinel names as master and that confirms this role.
    async fn master_besides(
        &self,
        known: Option<&Server>,
        access: &Access,
        timeout: Duration,
    ) -> RedisResult<Server> {
        let failure = (ErrorKind::MasterNameNotFoundBySentinel, "no sentinel reports a usable master");
        let ask = |host, port| self.ask((host, port), known, access, timeout);
        ask_hosts(&self.hosts, self.hosts.len(), failure, ask).await
    }
}

impl Sentinels {
    /// Reads the parameters: `master_name` is required, `min_other_sentinels` optional. kombu's `sentinel_kwargs` are
    /// one parameter each: `sentinel_username`, `sentinel_password`, `sentinel_ssl` and so on. The sentinels never
    /// get the master's password.
    pub(crate) fn read(urls: &Urls, hosts: Vec<(String, u16)>) -> Result<Self, UrlError> {
        let missing = || {
            urls.error(
                "master_name is missing; set it to the name under which the sentinels monitor the master",
            )
        };
        let master_name = urls.parameter("master_name").ok_or_else(missing)?.to_owned();
        let min_other_sentinels = match urls.parameter("min_other_sentinels") {
            None => 0,
            Some(count) => count
                .parse()
                .map_err(|_| urls.error(format!("min_other_sentinels must be a number, not {count:?}")))?,
        };
        let mut login = RedisConnectionInfo::default();
        if let Some(user) = urls.parameter("sentinel_username") {
            login = login.set_username(user);
        }
        if let Some(password) = urls.parameter("sentinel_password") {
            login = login.set_password(password);
        }
        let tls = tls::is_requested(urls, "sentinel_").then(|| Tls::read(urls, "sentinel_")).transpose()?;
        Ok(Sentinels {
            hosts,
            own: Access { login, tls, ..Access::default() },
            master_name,
            min_other_sentinels,
        })
    }

    /// Asks one sentinel for the master, and checks that server's role. Fails if it is the `known` one.
    async fn ask(
        &self,
        (host, port): (&str, u16),
        known: Option<&Server>,
        access: &Access,
        timeout: Duration,
    ) -> RedisResult<Server> {
        let mut sentinel = Server::at(host, port, &self.own).connect(timeout).await?;
        let masters: Vec<HashMap<String, String>> =
            cmd("SENTINEL").arg("MASTERS").query_async(&mut *sentinel).await?;
        let none = |reason| RedisError::from((ErrorKind::MasterNameNotFoundBySentinel, "no master", reason));
        let (host, port) = self.pick(&masters).map_err(none)?;
        let server = Server::at(&host, port, access);
        if known.is_some_and(|known| known.address == server.address) {
            return Err(none(format!("{host}:{port} is still the master")));
        }
        let mut master = server.connect(timeout).await.map_err(|error| at(&host, port, error))?;
        match cmd("ROLE").query_async::<Value>(&mut *master).await {
            Ok(Value::Array(role)) if role.first() != Some(&Value::BulkString(b"master".into())) => {
                Err(none(format!("{host}:{port} is reported as the master, but does not have that role")))
            }
            // A user who may not ask for the role relies on what the sentinel said.
            Err(error) if !is_refused(&error) => Err(at(&host, port, error)),
            _ => Ok(server),
        }
    }

    /// The master's address, if the sentinel considers it up.
    fn pick(&self, masters: &[HashMap<String, String>]) -> Result<(String, u16), String> {
        let name = &self.master_name;
        let found = masters.iter().find(|master| master.get("name") == Some(name));
        let master = found.ok_or_else(|| format!("knows no master named {name:?} (master_name)"))?;
        let field = |field: &str| master.get(field).map_or("", String::as_str);
        let flags: Vec<_> = field("flags").split(',').collect();
        // `s_down` is this sentinel's own opinion, and `o_down` that of a quorum.
        if !flags.contains(&"master") || flags.contains(&"s_down") || flags.contains(&"o_down") {
            return Err(format!("considers the master {name} down"));
        }
        let others = field("num-other-sentinels").parse().unwrap_or(0);
        if others < self.min_other_sentinels {
            return Err(format!(
                "sees {others} other sentinels, fewer than {} (min_other_sentinels)",
                self.min_other_sentinels
            ));
        }
        let port =
            field("port").parse().map_err(|_| format!("reports the invalid port {:?}", field("port")))?;
        Ok((field("ip").to_owned(), port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sentinels(query: &str) -> Sentinels {
        let urls = Urls::parse(&format!("sentinel://a:1?{query}")).unwrap();
        Sentinels::read(&urls, vec![("a".to_owned(), 1)]).unwrap()
    }

    fn master(fields: &[(&str, &str)]) -> HashMap<String, String> {
        let usual = [("name", "m"), ("ip", "10.0.0.1"), ("port", "7"), ("flags", "master")];
        let all = usual.iter().chain(fields);
        all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn only_a_master_that_is_up_is_used() {
        let lone = sentinels("master_name=m");
        let other = master(&[("name", "other"), ("port", "9")]);
        assert_eq!(lone.pick(&[other.clone(), master(&[])]), Ok(("10.0.0.1".to_owned(), 7)));
        for (wrong, reason) in [
            (other, "no master named"),
            (master(&[("flags", "master,s_down")]), "down"),
            (master(&[("flags", "s_down,master,o_down,disconnected")]), "down"),
            (master(&[("flags", "slave")]), "down"),
            (master(&[("port", "x")]), "port"),
        ] {
            assert!(lone.pick(&[wrong]).unwrap_err().contains(reason), "{reason}");
        }
        let several = sentinels("master_name=m&min_other_sentinels=2");
        assert!(several.pick(&[master(&[("num-other-sentinels", "2")])]).is_ok());
        assert!(several.pick(&[master(&[("num-other-sentinels", "1")])]).unwrap_err().contains("sees 1"));
        assert!(several.pick(&[master(&[])]).is_err());
    }

    #[test]
    fn sentinels_have_passwords_of_their_own() {
        let bare = sentinels("master_name=m&password=theirs");
        assert_eq!((bare.own.login.username(), bare.own.login.password()), (None, None));
        let own = sentinels("master_name=m&sentinel_username=u&sentinel_password=p");
        assert_eq!((own.own.login.username(), own.own.login.password()), (Some("u"), Some("p")));
    }
}
