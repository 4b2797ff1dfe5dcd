//! What a Redis Cluster does unlike one server.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use celeriac_redis_client::{is_lost, is_moving, remedy_for_cluster};
use redis::{Cmd, InfoDict, RedisResult, Value, cmd};
use tokio::time::{Instant, sleep};

use super::RedisClient;
use crate::keys::Keys;

/// How long a command waits for a slot that moves. The connection then counts as lost.
const PATIENCE: Duration = Duration::from_secs(30);
/// The first and the longest pause between its attempts.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));

impl RedisClient {
    /// Repeats a command that a node has refused because the slot of its keys moves.
    pub(super) async fn send_after_move(&self, command: &Cmd) -> RedisResult<Value> {
        let (end, mut pauses) = (Instant::now() + PATIENCE, Backoff::new(PAUSES.0, PAUSES.1));
        loop {
            sleep(pauses.pause()).await;
            match self.send_once(command).await {
                Err(error) if is_moving(&error) && Instant::now() < end => {}
                answer => {
                    let has_moved = answer.as_ref().is_err_and(|error| error.code() == Some("MOVED"));
                    self.has_moved.fetch_or(has_moved, Relaxed);
                    return answer;
                }
            }
        }
    }

    /// Finds out what a sudden `MOVED` means. A failover takes all slots from a master, and makes it a replica.
    pub(super) async fn check_for_move(&self) {
        let info = self.send_once(cmd("INFO").arg("replication")).await.ok();
        let role =
            info.and_then(|info| redis::from_redis_value::<InfoDict>(info).ok()?.get::<String>("role"));
        self.has_moved.fetch_or(role.as_deref() == Some("master"), Relaxed);
    }

    /// Whether the server knows `PSUBSCRIBE`; a serverless one does not. Without a pattern, the command has no effect
    /// and needs no permission, so all users get the same answer.
    pub(super) async fn knows_patterns(&self) -> RedisResult<bool> {
        match self.send(&cmd("PSUBSCRIBE")).await {
            Err(error) if is_lost(&error) => Err(error),
            answer => Ok(!answer.is_err_and(|error| error.to_string().contains("unknown command"))),
        }
    }

    /// Fails if the URL names one server, and that is a node of a cluster which does not have all keys.
    pub(super) async fn require_all_keys(&self, permitted: &Keys) -> RedisResult<()> {
        // A user that only sends may use these too, so Redis logs no denial.
        let keys = [permitted.own("owners"), permitted.own("queues")];
        match self.send(cmd("EVAL").arg("return 0").arg(keys.len()).arg(&keys)).await {
            Err(error) if remedy_for_cluster(&error).is_some() => Err(error),
            _ => Ok(()),
        }
    }
}
