//! The store in Redis. Each request is one call of a script; `redis/keys.lua` lists the keys.

use std::sync::LazyLock;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::url::UrlError;
use celeriac_redis_client::{Connection, Dialect, Target, Urls};
use redis::{AsyncConnectionConfig, InfoDict, RedisResult, Script};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::backend::{Backend, Error, Sender};
use crate::exchange::{CONSTANTS, Exchange, Reply};
use crate::listing::{Listing, Query};

static EXCHANGE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(include_str!("redis/keys.lua"), include_str!("redis/exchange.lua")))
});
static LIST: LazyLock<Script> =
    LazyLock::new(|| Script::new(concat!(include_str!("redis/keys.lua"), include_str!("redis/list.lua"))));

/// How long a connection or an answer may take at first. A worker has time for a second attempt within its lease.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Large messages may take longer, so each timeout of a request for messages doubles its time, up to this.
const MAX_TIMEOUT: Duration = Duration::from_secs(96);

pub(super) struct Redis {
    target: Target,
    link: Mutex<Link>,
}

struct Link {
    connection: Option<Connection>,
    timeout: Duration,
}

impl Redis {
    pub(super) fn new(url: &str) -> Result<Self, Error> {
        let target = Urls::parse(url)
            .and_then(|urls| Target::read(&urls, Dialect::Kombu, urls.parameter("global_keyprefix")))
            .map_err(|UrlError { url, reason }| Error::new(&url, reason))?;
        Ok(Redis { target, link: Mutex::new(Link { connection: None, timeout: TIMEOUT }) })
    }

    /// Uses the connection, and replaces it after any failure.
    async fn ask<T, F: Future<Output = RedisResult<T>>>(
        &self,
        ask: impl FnOnce(Connection) -> F,
        may_be_large: bool,
    ) -> Result<T, Error> {
        let mut link = self.link.lock().await;
        let connection = match link.connection.take() {
            Some(connection) => connection,
            None => self.connect().await.map_err(|error| self.error(error))?,
        };
        let timeout = if may_be_large { std::mem::replace(&mut link.timeout, TIMEOUT) } else { TIMEOUT };
        let Ok(answer) = tokio::time::timeout(timeout, ask(connection.clone())).await else {
            if may_be_large {
                link.timeout = MAX_TIMEOUT.min(timeout * 2);
            }
            return Err(self.error(format!("no answer in {timeout:?}")));
        };
        let answer = answer.map_err(|error| self.error(error))?;
        link.connection = Some(connection);
        Ok(answer)
    }

    async fn connect(&self) -> RedisResult<Connection> {
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        self.target.server(TIMEOUT).await?.connect_with(TIMEOUT, config).await
    }

    /// A script takes and returns JSON, followed by messages.
    async fn run<T: DeserializeOwned>(
        &self,
        script: &Script,
        request: impl Serialize,
        messages: Vec<&[u8]>,
        takes: bool,
    ) -> Result<(T, Vec<Vec<u8>>), Error> {
        let json = serde_json::to_vec(&(CONSTANTS, request)).map_err(|error| self.error(error))?;
        let mut call = script.key(format!("{}celeriac.limits.clock", self.target.prefix()));
        call.arg(json);
        messages.iter().for_each(|message| _ = call.arg(*message));
        let invoke = async |mut connection: Connection| call.invoke_async(&mut *connection).await;
        let answer: Vec<Vec<u8>> = self.ask(invoke, takes || !messages.is_empty()).await?;
        let mut answer = answer.into_iter();
        let json = answer.next().unwrap_or_default();
        Ok((serde_json::from_slice(&json).map_err(|error| self.error(error))?, answer.collect()))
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
        let (mut reply, messages) = self
            .run::<Reply>(&EXCHANGE, (sender, &request), offered, request.room + request.seizes.len() > 0)
            .await?;
        reply.taken.iter_mut().zip(messages).for_each(|(taken, message)| taken.message = message.into());
        Ok(reply)
    }

    async fn list(&self, query: Query) -> Result<Listing, Error> {
        Ok(self.run(&LIST, query, Vec::new(), false).await?.0)
    }

    async fn risks(&self) -> Result<Vec<(String, &'static str)>, Error> {
        let info = async |mut connection: Connection| redis::cmd("INFO").query_async(&mut *connection).await;
        let info: InfoDict = self.ask(info, false).await?;
        let mut risks = Vec::new();
        if let Some(policy) = info.get::<String>("maxmemory_policy").filter(|policy| policy != "noeviction")
            && info.get::<u64>("maxmemory") != Some(0)
        {
            // The keys of waiting tasks never expire, so the policies `volatile-*` spare them.
            let lost =
                if policy.starts_with("volatile") { "the times of the last starts" } else { "waiting tasks" };
            let risk = format!("maxmemory-policy is {policy}, so Redis deletes {lost} when it is full");
            risks.push((risk, "Set maxmemory-policy to noeviction."));
        }
        if info.get::<u8>("aof_enabled") == Some(0) {
            let risk = "appendonly is off, so a restart of Redis may lose waiting tasks".to_owned();
            risks.push((risk, "Set appendonly to yes."));
        }
        Ok(risks)
    }
}
