//! Marks: values that a restart or a failover of Redis erases. A worker that finds its mark again knows that Redis still has
//! all its writes.
//!
//! A mark is the `run_id` of `INFO`, which is random for each process of Redis. For a user who may not call `INFO`, it
//! is a random text in a cached script. That works only since Redis 7, which neither saves nor replicates scripts.

use std::sync::atomic::Ordering;

use celeriac_broker::Error;
use celeriac_redis_client::is_lost;
use redis::{InfoDict, cmd};
use uuid::Uuid;

use super::RedisClient;
use crate::reply::text;

/// For how many seconds workers reuse one script's mark, so that the script cache does not grow with each start.
const SHARED: u64 = 86_400;
/// What precedes a `run_id`.
const PREFIX: &str = "run-";

impl RedisClient {
    /// Returns a mark of the running server, for a later [`Self::has_mark`].
    pub(crate) async fn mark(&self) -> Result<String, Error> {
        let Some(run) = self.run_id().await? else { return self.mark_without_info().await };
        let mark = format!("{PREFIX}{run}");
        // Caching the script lets users without `INFO` check this mark. If that fails, they assume a restart.
        let _ = self.evaluate_text(&script(&mark)).await;
        Ok(mark)
    }

    pub(crate) async fn has_mark(&self, mark: &str) -> Result<bool, Error> {
        if let Some(marked) = mark.strip_prefix(PREFIX)
            && let Some(run) = self.run_id().await?
        {
            return Ok(run == marked);
        }
        Ok(self.forgets_scripts().await? && self.has_script(mark).await?)
    }

    /// A mark that is a cached script. Before Redis 7 it is the bare prefix instead, which never matches a server.
    async fn mark_without_info(&self) -> Result<String, Error> {
        if !self.forgets_scripts().await? {
            if !self.logged.hidden_restarts.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    "{} does not show whether it has restarted, so the tasks of a dead worker are kept as unknown \
                     outcomes instead of failing. Allow the command INFO.",
                    self.display_url
                );
            }
            return Ok(PREFIX.to_owned());
        }
        let key = self.keys.own("mark");
        if let Some(mark) = text(self.query(cmd("GET").arg(&key)).await?)
            && self.has_script(&mark).await?
        {
            return Ok(mark);
        }
        let mark = Uuid::new_v4().simple().to_string();
        self.evaluate_text(&script(&mark)).await?;
        self.query(cmd("SET").arg(&key).arg(&mark).arg("EX").arg(SHARED)).await?;
        Ok(mark)
    }

    /// Whether a restart empties the script cache. It does since Redis 7, which has also added `REDIS_VERSION`.
    async fn forgets_scripts(&self) -> Result<bool, Error> {
        Ok(self.evaluate_text("return redis.REDIS_VERSION").await?.is_some())
    }

    async fn evaluate_text(&self, script: &str) -> Result<Option<String>, Error> {
        self.query(cmd("EVAL").arg(script).arg(1).arg(self.keys.own("mark"))).await.map(text)
    }

    async fn has_script(&self, mark: &str) -> Result<bool, Error> {
        let script = redis::Script::new(&script(mark));
        match self.send(cmd("EVALSHA").arg(script.get_hash()).arg(1).arg(self.keys.own("mark"))).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some("NOSCRIPT") => Ok(false),
            Err(error) => Err(self.error(&error)),
        }
    }

    async fn run_id(&self) -> Result<Option<String>, Error> {
        let info = match self.send(cmd("INFO").arg("server")).await {
            Err(error) if is_lost(&error) || error.code() == Some("BUSY") => return Err(self.error(&error)),
            info => info.ok().and_then(|info| redis::from_redis_value::<InfoDict>(info).ok()),
        };
        // A `run_id` of only zeros is a placeholder, which identifies no process.
        let run = info.and_then(|info| info.get::<String>("run_id"));
        Ok(run.filter(|run| run.contains(|digit| digit != '0')))
    }
}

fn script(mark: &str) -> String {
    format!("return '{mark}'")
}
