//! The store in Redis. Each request is one call of a script; `redis/keys.lua` lists the keys.
//!
//! A change counts only once the replicas have it (`replicas.rs`), so a missing replica reveals a failover. A client
//! that knows of no replica lacks that sign. If it uses Sentinel, it therefore keeps asking for the current master.

mod replicas;

use std::sync::LazyLock;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::url::UrlError;
use celeriac_redis_client::{Attempt, Connection, Dialect, Target, Urls, remedy_for_cluster};
use redis::{InfoDict, RedisError, RedisResult, Script};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use self::replicas::{FAILOVER, Replicas, are_hidden, lacks_command};
use super::backend::{ADOPTION, Backend, Error, Sender};
use crate::exchange::{CONSTANTS, Exchange, Reply};
use crate::listing::{Listing, Query};

static EXCHANGE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("redis/keys.lua"),
        include_str!("redis/deadlines.lua"),
        include_str!("redis/sources.lua"),
        include_str!("redis/rates.lua"),
        include_str!("redis/passing.lua"),
        include_str!("redis/lanes.lua"),
        include_str!("redis/unique.lua"),
        include_str!("redis/exchange.lua")
    ))
});
static ADOPT: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("redis/keys.lua"),
        include_str!("redis/deadlines.lua"),
        include_str!("redis/adopt.lua")
    ))
});
static LIST: LazyLock<Script> =
    LazyLock::new(|| Script::new(concat!(include_str!("redis/keys.lua"), include_str!("redis/list.lua"))));

/// How long a connection or an answer may take at first. A worker has time for a second attempt within its lease.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Large messages may take longer, so each timeout of a request for messages doubles its time, up to this.
const MAX_TIMEOUT: Duration = Duration::from_secs(96);
/// The time between two counts of the replicas, and between two questions to the sentinels.
const RECOUNT: Duration = Duration::from_secs(2);
/// How long a request waits for the sentinels. The attempt goes on after that, and a later request takes its result.
const SENTINEL_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Redis {
    target: Target,
    link: Mutex<Link>,
}

#[derive(Default)]
struct Link {
    connection: Option<Connection>,
    /// The attempt to connect, which outlasts a caller's timeout.
    attempt: Attempt,
    /// The timeout for the next request with messages.
    timeout: Duration,
    replicas: Replicas,
    /// When the replicas were counted on this connection, and when they first were on any.
    counted: Option<Instant>,
    first_counted: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Change,
    /// A change that stores or takes messages.
    Messages,
}

impl Redis {
    /// The URL of a broker has further parameters, which the broker checks.
    pub(super) fn new(url: &str, is_broker: bool) -> Result<Self, Error> {
        let invalid = |UrlError { url, reason }| Error::new(&url, reason);
        let urls = Urls::parse(url).map_err(invalid)?;
        let target =
            Target::read(&urls, Dialect::Kombu, urls.parameter("global_keyprefix")).map_err(invalid)?;
        if !is_broker {
            target.warn_of_unread(&urls, &["global_keyprefix"]);
        }
        Ok(Redis { target, link: Mutex::new(Link { timeout: TIMEOUT, ..Link::default() }) })
    }

    /// Runs a request, and for a change waits until the replicas have it. After any failure, the connection is dropped.
    async fn ask<T, F: Future<Output = RedisResult<T>>>(
        &self,
        ask: impl FnOnce(Connection) -> F,
        access: Access,
    ) -> Result<T, Error> {
        let link = &mut *self.link.lock().await;
        let mut connection = self.connection(link).await.map_err(|error| self.failure(error))?;
        let is_first_change = access != Access::Read && link.first_counted.is_none();
        if is_first_change && self.target.is_sentinel() {
            let _ = timeout(TIMEOUT, link.replicas.count(&mut connection)).await;
            if !link.replicas.are_expected() {
                // This master may just have been replaced by its replica. Give the sentinels time to learn that.
                tokio::time::sleep(TIMEOUT).await;
                connection = self.connect(link).await.map_err(|error| self.error(error))?;
            }
        }
        let time =
            if access == Access::Messages { std::mem::replace(&mut link.timeout, TIMEOUT) } else { TIMEOUT };
        let asking = async {
            if access != Access::Read && link.counted.is_none_or(|at| at.elapsed() >= RECOUNT) {
                link.replicas.count(&mut connection).await?;
                link.first_counted.get_or_insert(*link.counted.insert(Instant::now()));
            }
            let answer = ask(connection.clone()).await?;
            if access != Access::Read {
                link.replicas.wait(&mut connection, self.target.is_sentinel()).await?;
            }
            RedisResult::Ok(answer)
        };
        let Ok(answer) = timeout(time, asking).await else {
            if access == Access::Messages {
                link.timeout = MAX_TIMEOUT.min(time * 2);
            }
            return Err(self.error(format!("no answer in {time:?}")));
        };
        let answer = answer.map_err(|error| self.failure(error))?;
        link.connection = Some(connection);
        Ok(answer)
    }

    /// The open connection, or a new one. With Sentinel, it reconnects to the current master after each [`RECOUNT`] for
    /// as long as a failover could go unnoticed: the master has no replicas, or this client may have begun during one.
    async fn connection(&self, link: &mut Link) -> RedisResult<Connection> {
        let Some(connection) = link.connection.take() else {
            link.counted = None;
            return self.connect(link).await;
        };
        let is_unsure =
            !link.replicas.are_expected() || link.first_counted.is_some_and(|at| at.elapsed() < FAILOVER);
        if self.target.is_sentinel()
            && is_unsure
            && link.counted.take_if(|at| at.elapsed() >= RECOUNT).is_some()
            && let Ok(Ok(current)) = timeout(SENTINEL_TIMEOUT, self.connect(link)).await
        {
            return Ok(current);
        }
        Ok(connection)
    }

    async fn connect(&self, link: &mut Link) -> RedisResult<Connection> {
        link.attempt.connect(&self.target, TIMEOUT, /* answer_timeout */ None).await
    }

    /// Runs a script. Both its arguments and its answer are one JSON text, followed by the messages of tasks.
    async fn run<T: DeserializeOwned>(
        &self,
        script: &Script,
        request: impl Serialize,
        messages: Vec<&[u8]>,
        access: Access,
    ) -> Result<(T, Vec<Vec<u8>>), Error> {
        let json = serde_json::to_vec(&(CONSTANTS, request)).map_err(|error| self.error(error))?;
        let mut call = script.key(format!("{}celeriac.limits.clock", self.target.prefix()));
        // A script finds its other keys as it runs, and would stop half way at one that has left for another node of a
        // cluster. With a key that never exists, a node refuses the whole script while their slot moves.
        call.key(self.unused_key()).arg(json);
        messages.iter().for_each(|message| _ = call.arg(*message));
        let invoke = async |mut connection: Connection| call.invoke_async(&mut *connection).await;
        let answer: Vec<Vec<u8>> = self.ask(invoke, access).await?;
        let mut answer = answer.into_iter();
        let json = answer.next().unwrap_or_default();
        Ok((serde_json::from_slice(&json).map_err(|error| self.error(error))?, answer.collect()))
    }

    fn unused_key(&self) -> String {
        format!("{}celeriac.limits.nothing", self.target.prefix())
    }

    fn failure(&self, error: RedisError) -> Error {
        let remedy = remedy_for_cluster(&error).filter(|_| !self.target.is_cluster());
        self.error(remedy.unwrap_or_else(|| error.to_string()))
    }

    fn error(&self, reason: impl ToString) -> Error {
        Error::new(self.target.display_url(), reason)
    }
}

#[async_trait]
impl Backend for Redis {
    fn display_url(&self) -> &str {
        self.target.display_url()
    }

    async fn exchange(&self, sender: Sender, request: Exchange) -> Result<Reply, Error> {
        let offered = request.offers.iter().map(|offer| &offer.message[..]).collect();
        // `offers` are stored, `room` is how many tasks the worker takes, and `seizes` are tasks that it takes by id.
        let has_messages = request.offers.len() + request.room + request.seizes.len() > 0;
        let access = if has_messages { Access::Messages } else { Access::Change };
        let (mut reply, messages) = self.run::<Reply>(&EXCHANGE, (sender, &request), offered, access).await?;
        reply.taken.iter_mut().zip(messages).for_each(|(taken, message)| taken.message = message.into());
        Ok(reply)
    }

    async fn list(&self, query: Query) -> Result<Listing, Error> {
        Ok(self.run(&LIST, query, Vec::new(), Access::Read).await?.0)
    }

    /// The name that a machine uses for its broker in place of `own`.
    async fn adopted(&self, own: &str) -> Result<Option<String>, Error> {
        let key = format!("{}celeriac.limits.adopted:{own}", self.target.prefix());
        let get =
            async |mut connection: Connection| redis::cmd("GET").arg(key).query_async(&mut *connection).await;
        self.ask(get, Access::Read).await
    }

    async fn adopt(&self, own: &str, name: &str) -> Result<(), Error> {
        self.run(&ADOPT, (own, name, ADOPTION), Vec::new(), Access::Change).await.map(|((), ..)| ())
    }

    async fn risks(&self) -> Result<Vec<(String, &'static str)>, Error> {
        let questions = async |mut connection: Connection| {
            let info = match redis::cmd("INFO").query_async::<String>(&mut *connection).await {
                Err(error) if lacks_command(&error) => return Ok(None),
                info => info?,
            };
            // These two calls have no effect. They only show whether the commands are allowed.
            let waited = redis::cmd("WAIT").arg(0).arg(1).exec_async(&mut *connection).await;
            let persisted = redis::cmd("PERSIST").arg(self.unused_key()).exec_async(&mut *connection).await;
            let lacks = |outcome: RedisResult<()>| outcome.is_err_and(|error| lacks_command(&error));
            Ok(Some((info, lacks(waited), lacks(persisted))))
        };
        let Some((info, cannot_wait, cannot_persist)) = self.ask(questions, Access::Read).await? else {
            let risk = "INFO is refused, so its settings are unknown and a failover may lose waiting tasks";
            return Ok(vec![(risk.to_owned(), "Allow the commands INFO and WAIT.")]);
        };
        let mut risks = Vec::new();
        if are_hidden(&info) {
            let risk = "INFO does not list the replicas, so a failover may lose or repeat tasks";
            risks.push((risk.to_owned(), "Make sure that the command WAIT counts all of them."));
        }
        let info = InfoDict::new(&info);
        if cannot_wait && info.get::<u64>("connected_slaves") > Some(0) {
            let risk = "WAIT is refused, so a failover may lose or repeat tasks";
            risks.push((risk.to_owned(), "Allow the command WAIT."));
        }
        let policy =
            info.get::<String>("maxmemory_policy").filter(|_| info.get::<u64>("maxmemory") != Some(0));
        let policy = policy.unwrap_or_default();
        let deletes = |lost| format!("maxmemory-policy is {policy}, so Redis deletes {lost} when it is full");
        if policy.starts_with("allkeys") {
            risks.push((deletes("waiting tasks"), "Set maxmemory-policy to noeviction."));
        } else if policy.starts_with("volatile") && cannot_persist {
            // This policy evicts only keys with a TTL, which the scripts set only without `PERSIST` (`deadlines.lua`).
            let advice = "Allow the command PERSIST, or set maxmemory-policy to noeviction.";
            risks.push((deletes("the times of the last starts"), advice));
        }
        if info.get::<u8>("aof_enabled") == Some(0) {
            let risk = "appendonly is off, so a restart of Redis may lose waiting tasks".to_owned();
            risks.push((risk, "Set appendonly to yes."));
        }
        Ok(risks)
    }
}
