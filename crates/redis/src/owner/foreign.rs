//! Requeues the messages of dead *foreign* owners. An *owner* is a connection that holds leases. A foreign one runs
//! under another ACL and key prefix, so its heartbeats may be unreadable, and it is judged by its leases instead.
//!
//! A living owner renews some of its leases at least every 10 s. So the leases are scanned twice, two *sweeps*
//! (periodic checks, about 15 s each) apart. An owner is dead if its newest lease has the same time in both scans, and
//! is older than the silence that the owner's name states. Only owners with its own prefix delete its queues.

use std::collections::HashMap;
use std::time::Duration;

use celeriac_broker::Error;
use redis::Value;

use super::redis_lock::RedisLock;
use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::leases::{leases_of, requeue_abandoned, scan};
use crate::namespace::owner_of;
use crate::owner_name::allowed_silence;

/// The seconds for which an owner may have lived after its last renewal.
const RENEWAL: f64 = 10.0;
/// How many sweeps lie between the two scans of the leases.
const SWEEPS_BETWEEN_SCANS: u32 = 2;
/// After a scan of more `ZSCAN` calls than this, no owner takes a new snapshot for one second per call.
const MAX_CALLS_WITHOUT_PAUSE: u32 = 10;

/// The result of the first scan. Drop it when Redis refuses a sweep, since nobody could renew leases then either.
pub(super) struct LeaseSnapshot {
    /// The time of each owner's newest lease.
    newest: HashMap<String, f64>,
    sweeps_since: u32,
}

impl LeaseSnapshot {
    /// Runs the first scan. `None` if no foreign owner holds a lease, or while the key `scanned` pauses all scans.
    pub(super) async fn take(client: &RedisClient) -> Result<Option<Self>, Error> {
        let pause = client.keys.own("scanned");
        if client.query(redis::cmd("EXISTS").arg(&pause)).await? == Value::Int(1) {
            return Ok(None);
        }
        let (newest, calls) = newest_leases(client).await?;
        if calls > MAX_CALLS_WITHOUT_PAUSE {
            RedisLock::acquire(client, pause, Duration::from_secs(calls.into())).await?;
        }
        Ok((!newest.is_empty()).then_some(LeaseSnapshot { newest, sweeps_since: 0 }))
    }

    /// Counts a sweep, and returns the snapshot until the second scan is due. Then it requeues the messages of the
    /// owners that have renewed nothing, and returns `None`.
    pub(super) async fn compare(mut self, connection: &ConnectionState) -> Result<Option<Self>, Error> {
        self.sweeps_since += 1;
        if self.sweeps_since < SWEEPS_BETWEEN_SCANS {
            return Ok(Some(self));
        }
        let (newest, _) = newest_leases(&connection.client).await?;
        let now = connection.client.query(&redis::cmd("TIME")).await?;
        let (now, _micros): (f64, f64) = redis::from_redis_value(now).unwrap_or_default();
        let is_dead = |owner: &str, time: &f64| {
            self.newest.get(owner) == Some(time)
                && now - time - RENEWAL >= allowed_silence(owner).as_secs_f64()
        };
        for (owner, time) in newest.iter().filter(|(owner, time)| is_dead(owner, time)) {
            let leases = leases_of(&connection.client, owner).await?;
            // A lease that was renewed after `limit` stays. The requeued messages get `last_seen` as a header.
            let (limit, last_seen) = (time.to_string(), (time + RENEWAL) as u64);
            match requeue_abandoned(connection, leases, Some(&limit), Some(last_seen)).await {
                Ok(0) => {}
                Ok(count) => tracing::warn!(
                    "{owner} stopped renewing its leases: {count} messages that it held are back in their \
                     queues"
                ),
                Err(error @ Error::AccessRefused { .. }) => {
                    tracing::warn!(
                        "Cannot requeue the messages of {owner}; leaving them to other workers: {error}"
                    );
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// The time of the newest lease of each foreign owner, and how many calls the search took.
async fn newest_leases(client: &RedisClient) -> Result<(HashMap<String, f64>, u32), Error> {
    let mut newest = HashMap::<String, f64>::new();
    let visit = |tag: String, time: f64| {
        if let Some(owner) = owner_of(&tag) {
            let known = newest.entry(owner.to_owned()).or_insert(time);
            *known = known.max(time);
        }
    };
    let calls = scan(client, client.keys.namespace.foreign_tags, visit).await?;
    Ok((newest, calls))
}
