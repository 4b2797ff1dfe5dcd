//! Results in Redis, with Celery's keys, values and messages (`celery/backends/redis.py`).
//!
//! ```text
//!  store ────────▶ Writer ─────────────────┐
//!  fetch ────────▶ Fetcher ────────────────┼──▶ Connection ──▶ Redis
//!  chords ───────▶ Chords ─────────────────┘                     │ a message for each stored result
//!  wait ─────────▶ Waiters ◀────────── Subscriber ◀──────────────┘
//! ```
//!
//! | file | job |
//! |---|---|
//! | `connection` | the connection for commands, with reconnects and retries |
//! | `writer`, `lua/store_result.lua` | stores results that may replace the current states |
//! | `fetcher` | reads results |
//! | `subscriber` | receives notifications for the callers that wait |
//! | `chords`, `chord_part`, the other files in `lua` | count the parts of chords, and say who calls the body |
//! | `transaction` | writes large values, which would be slow in a script |
//! | `denial` | adds the key or command to an error of Redis's access control (ACL) |
//! | `keys`, `script` | the names of keys; Lua scripts by their hash |
//!
//! A program may use a store in several tokio runtimes, one after the other. The tasks of
//! `shared/batcher` and `subscriber` end with the runtime that spawned them. The callers that depend on them notice
//! it, and start them again.

mod chord_part;
mod chords;
mod connection;
mod denial;
mod fetcher;
mod keys;
mod script;
mod subscriber;
mod transaction;
mod writer;

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::url::UrlError;
use celeriac_protocol::{TaskMeta, Value};
use celeriac_redis_client::{Dialect, Target, Urls};
use redis::Cmd;
use tokio::sync::watch;

use self::chords::Chords;
use self::connection::Connection;
use self::fetcher::Fetcher;
use self::keys::Keys;
use self::subscriber::{Listen, Subscriber};
use self::writer::{EncodedState, Writer};
use super::shared::batcher::Batcher;
use super::shared::groups;
use crate::waiters::{Notice, Waiters};
use crate::{ChordHeader, ChordPart, Error, ReplyTo, Report, ResultStore, Settings, backoff};

/// Results in Redis.
pub struct RedisStore {
    connection: Arc<Connection>,
    keys: Arc<Keys>,
    settings: Arc<Settings>,
    fetcher: Arc<Batcher<Fetcher>>,
    writer: Arc<Batcher<Writer>>,
    chords: Chords,
    waiters: Arc<Waiters>,
    subscriber: Subscriber,
    closing: watch::Sender<bool>,
}

impl RedisStore {
    /// The store of a URL: `redis://user:password@host:port/db`, `rediss://` (feature `redis-tls`),
    /// `redis+socket:///path?virtual_host=db`, `sentinel://a:26379;sentinel://b:26379/db?master_name=name`,
    /// `rediscluster://a:6379,b:6379`.
    ///
    /// The store connects when it is first used. It can be created anywhere, but it must be used in a tokio
    /// runtime. If several runtimes use it and one ends, the others continue its work. A runtime that is
    /// blocked delays the others.
    ///
    /// # Errors
    /// [`Error::Url`] when the URL is invalid.
    pub fn parse(urls: &str, settings: Settings) -> Result<Self, Error> {
        let bad_url = |error: UrlError| Error::Url { url: error.url, reason: error.reason };
        let urls = &Urls::parse(urls).map_err(bad_url)?;
        let prefix = settings.global_keyprefix.as_deref();
        let target = Target::read(urls, Dialect::Celery, prefix).map_err(bad_url)?;
        // Warns of URL parameters that have no effect. The two listed ones do have one in this store.
        target.warn_of_unread(urls, &["health_check_interval", "socket_timeout"]);
        let keys = Arc::new(Keys::new(target.prefix()));
        let settings = Arc::new(settings);
        let (waiters, changes) = Waiters::with_changes();
        let subscriber = Subscriber::new(Listen {
            target: target.clone(),
            keys: Arc::clone(&keys),
            settings: Arc::clone(&settings),
            waiters: Arc::clone(&waiters),
            changes,
        });
        let connection = Arc::new(Connection::new(target));
        Ok(RedisStore {
            fetcher: Batcher::new(Fetcher::new(connection.clone(), keys.clone(), settings.clone())),
            writer: Batcher::new(Writer::new(connection.clone(), keys.clone(), settings.clone())),
            chords: Chords::new(connection.clone(), keys.clone(), settings.clone()),
            closing: watch::channel(false).0,
            connection,
            keys,
            settings,
            waiters,
            subscriber,
        })
    }

    /// Retries a read while Redis is unavailable, if the settings say so.
    async fn retry<T, F>(&self, what: &str, mut read: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        if !self.settings.retry.always {
            return read().await;
        }
        let mut closing = self.closing.subscribe();
        tokio::select! {
            answer = self.settings.retry.insist(what, read) => answer,
            _ = closing.wait_for(|closed| *closed) => Err(self.connection.closed()),
        }
    }

    /// Waits for a result, and restarts the subscriber if its runtime has ended.
    async fn wait_once(&self, id: &str) -> Result<TaskMeta, Error> {
        let mut ready = std::pin::pin!(self.waiters.watch(id).ready(self));
        loop {
            let mut aborted = std::pin::pin!(self.subscriber.aborted());
            aborted.as_mut().enable();
            self.subscriber.start()?;
            tokio::select! {
                answer = &mut ready => return answer,
                () = aborted => {}
            }
        }
    }
}

#[async_trait]
impl ResultStore for RedisStore {
    fn name(&self) -> &'static str {
        "redis"
    }

    fn display_url(&self) -> String {
        self.connection.display_url().to_owned()
    }

    async fn store(&self, meta: &TaskMeta, _reply_to: Option<&ReplyTo>) -> Result<(), Error> {
        self.writer.write(&EncodedState::new(meta, &self.settings)?).await
    }

    fn report<'a>(
        &'a self,
        meta: &'a TaskMeta,
        report: Report<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        Box::pin(async move {
            let mut state = EncodedState::new(meta, &self.settings)?;
            // Another worker may have ended the task while this write was delayed. Its final state must stay.
            state.may_be_outdated |= report.is_delayed && !meta.state.is_ready();
            state.retries = backoff::WORKER_RETRIES;
            self.writer.write(&state).await
        })
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        self.retry(id, || self.fetcher.insist(id.to_owned())).await
    }

    async fn wait(&self, id: &str) -> Result<TaskMeta, Error> {
        self.retry(id, || self.wait_once(id)).await
    }

    async fn forget(&self, id: &str) -> Result<(), Error> {
        denial::run(&self.connection, &Cmd::del(self.keys.result(id))).await.map(drop)
    }

    async fn chord_part(&self, part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        self.chords.count_anonymously(part).await
    }

    async fn claim_chord(&self, part: &ChordPart<'_>, claimant: &str) -> Result<Option<ChordHeader>, Error> {
        self.chords.claim(part, claimant).await
    }

    async fn renew_chord_claim(&self, group: &str, claimant: &str) -> Result<bool, Error> {
        self.chords.renew(group, claimant).await
    }

    async fn set_chord_size(&self, group: &str, size: usize) -> Result<(), Error> {
        self.chords.set_size(group, size).await
    }

    async fn chord_done(&self, group: &str) -> Result<(), Error> {
        self.chords.finish(group).await
    }

    async fn save_group(&self, id: &str, results: &Value) -> Result<(), Error> {
        let data = groups::encode(&self.settings, id, results)?;
        // A saved group has the plain key. The keys with a suffix belong to chords.
        let set = keys::set(&self.keys.group(id, ""), data.as_ref(), &self.settings);
        denial::run(&self.connection, &set).await.map(drop)
    }

    async fn restore_group(&self, id: &str) -> Result<Option<Value>, Error> {
        let get = Cmd::get(self.keys.group(id, ""));
        let read = || async {
            match denial::run(&self.connection, &get).await? {
                redis::Value::BulkString(data) => groups::decode(&self.settings, id, data).map(Some),
                _ => Ok(None),
            }
        };
        self.retry(id, read).await
    }

    async fn close(&self) {
        self.closing.send_replace(true);
        self.subscriber.stop().await;
        self.connection.close().await;
        self.waiters.notify_all(&Notice::Failed(self.connection.closed()));
    }
}
