//! Marks that a restart or a failover erases.
//!
//! A mark is a script, because Redis saves all keys but not its cache of scripts. `INFO` would tell too, but restricted
//! users may not call it. Workers share the mark by a key, so that the cache does not grow with their starts.

use celeriac_broker::Error;
use redis::cmd;
use uuid::Uuid;

use super::RedisClient;
use crate::reply::text;

/// For how many seconds further workers use a mark.
const SHARED: u64 = 86_400;

impl RedisClient {
    pub async fn mark(&self) -> Result<String, Error> {
        let key = self.keys.own("mark");
        if let Some(mark) = text(self.query(cmd("GET").arg(&key)).await?)
            && self.has_mark(&mark).await?
        {
            return Ok(mark);
        }
        let mark = Uuid::new_v4().simple().to_string();
        self.query(cmd("EVAL").arg(script(&mark)).arg(1).arg(&key)).await?;
        self.query(cmd("SET").arg(&key).arg(&mark).arg("EX").arg(SHARED)).await?;
        Ok(mark)
    }

    pub async fn has_mark(&self, mark: &str) -> Result<bool, Error> {
        let script = redis::Script::new(&script(mark));
        match self.send(cmd("EVALSHA").arg(script.get_hash()).arg(1).arg(self.keys.own("mark"))).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some("NOSCRIPT") => Ok(false),
            Err(error) => Err(self.error(&error)),
        }
    }
}

fn script(mark: &str) -> String {
    format!("return '{mark}'")
}
