//! Marks that a restart or a failover erases.
//!
//! A mark is the `run_id` of `INFO`, which each process of Redis draws anew. Earlier releases take a cached script for a
//! mark, but Redis does not promise to forget those.

use std::sync::atomic::Ordering;

use celeriac_broker::Error;
use celeriac_redis_client::is_lost;
use redis::{InfoDict, cmd};

use super::RedisClient;

/// No mark of an earlier release begins so.
const PREFIX: &str = "run-";

impl RedisClient {
    /// Where Redis hides its `run_id`, this is a mark that no server has.
    pub async fn mark(&self) -> Result<String, Error> {
        let Some(run) = self.run_id().await? else { return Ok(PREFIX.to_owned()) };
        let mark = format!("{PREFIX}{run}");
        // For judges of earlier releases. Without the script they only pass no verdict.
        let _ = self.send(cmd("EVAL").arg(script(&mark)).arg(1).arg(self.keys.own("mark"))).await;
        Ok(mark)
    }

    pub async fn has_mark(&self, mark: &str) -> Result<bool, Error> {
        if let Some(run) = mark.strip_prefix(PREFIX) {
            return Ok(self.run_id().await?.as_deref() == Some(run));
        }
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
        // A placeholder identifies nothing.
        let run = info
            .and_then(|info| info.get::<String>("run_id"))
            .filter(|run| run.contains(|digit| digit != '0'));
        if run.is_none() && !self.logged.hidden_restarts.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "{} does not show whether it has restarted, so the tasks of a dead worker are kept as unknown outcomes \
                 instead of failing. Allow the command INFO.",
                self.display_url
            );
        }
        Ok(run)
    }
}

fn script(mark: &str) -> String {
    format!("return '{mark}'")
}
