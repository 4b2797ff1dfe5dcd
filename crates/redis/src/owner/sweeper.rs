//! The *sweep*, the periodic work of an *owner* (a connection that holds leases and sends heartbeats). It requeues
//! leases that nobody renews, postpones the expiry of its own bindings, and deletes expired ones, as kombu does
//! (`QoS.restore_visible`, `Channel.maybe_refresh_binding_expiry`). One script first asks what is due, which is usually
//! nothing.

use std::time::Duration;

use celeriac_broker::Error;
use tokio::time::Instant;

use super::foreign::LeaseSnapshot;
use super::heartbeat::Report;
use super::redis_lock::RedisLock;
use super::shared_queues;
use crate::connection_state::ConnectionState;
use crate::leases::requeue;

/// Time until the first sweep. A client that only waits for replies has left by then.
const DELAY: Duration = Duration::from_millis(2500);
/// The least time between two sweeps. A sweep follows a heartbeat, so that makes 15 s.
const INTERVAL: Duration = Duration::from_secs(14);
/// The lifetime of the lock by which only one owner at a time sweeps the leases.
const TURN: Duration = Duration::from_secs(10);
/// The leases of a living owner are usually younger than this.
const RENEWED_WITHIN: Duration = Duration::from_secs(11);
/// Time between two postponements of the bindings' deadlines, which are at least an hour away.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// How many overdue messages one sweep requeues, unless `unacked_restore_limit` is set.
const OVERDUE_LIMIT: usize = 1000;
/// A worker that renews no leases imitates Celery, and requeues the overdue leases of living owners too. Like Celery,
/// it checks at its start and then every 100 s. More frequent checks would run more tasks twice.
pub(crate) const CELERY_INTERVAL: Duration = Duration::from_secs(100);

pub(super) struct Sweeper {
    /// An earlier scan of the leases of *foreign* owners, whose heartbeats are under another key prefix. Those that
    /// renew nothing until a second scan are dead.
    foreign: Option<LeaseSnapshot>,
    /// When the deadlines of this owner's bindings were last postponed.
    refreshed: Instant,
    due: Instant,
    /// The next look of a worker that renews no leases, after [`CELERY_INTERVAL`].
    due_as_celery: Instant,
}

impl Sweeper {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Sweeper { foreign: None, refreshed: now, due: now + DELAY, due_as_celery: now }
    }

    pub(super) async fn sweep_if_due(
        &mut self,
        connection: &ConnectionState,
        report: &Report,
    ) -> Result<(), Error> {
        // `watch` is this owner's observation of the others' heartbeats, which restarts when its own one is delayed.
        // The cause may have delayed foreign renewals too, so the earlier scan proves nothing.
        self.foreign.take_if(|_| !report.watch.has_begun());
        // With `blocks_at` leases, the pool of Celery's worker would block its event loop, and so its checks.
        let is_blocked = connection.blocks_at.is_some_and(|most| connection.taken.count() >= most);
        let looks_as_celery = !connection.renews && !is_blocked && !report.dozes;
        if looks_as_celery && Instant::now() >= self.due_as_celery {
            self.due_as_celery = Instant::now() + CELERY_INTERVAL;
            requeue_overdue(connection, /* of_living */ true).await?;
        }
        // An idle owner *dozes* (pauses its heartbeats) only while no lease exists, so only its bindings need a sweep.
        if Instant::now() < self.due || (report.dozes && self.refreshed.elapsed() < REFRESH_INTERVAL) {
            return Ok(());
        }
        self.due = Instant::now() + INTERVAL;
        self.sweep(connection).await
    }

    async fn sweep(&mut self, connection: &ConnectionState) -> Result<(), Error> {
        let (client, snapshot) = (&connection.client, self.foreign.take());
        let scripts = &client.scripts;
        // Comes first, because a client's user may have no access to the leases.
        if self.refreshed.elapsed() >= REFRESH_INTERVAL {
            self.refresh_bindings(connection).await?;
        }
        let due = client.call(&scripts.due_sweeps, |call| call).await?;
        let (oldest_lease, has_expired_bindings, is_hour_over): (u64, bool, bool) =
            redis::from_redis_value(due).map_err(|error| Error::NotAccepted(error.to_string()))?;
        if has_expired_bindings {
            self.refresh_bindings(connection).await?;
            client.call(&scripts.expire_bindings, |call| call).await?;
        }
        if is_hour_over {
            shared_queues::sweep(connection).await?; // cleans up after dead owners in queues that others use too
        }
        self.sweep_leases(connection, Duration::from_millis(oldest_lease), snapshot).await
    }

    async fn refresh_bindings(&mut self, connection: &ConnectionState) -> Result<(), Error> {
        let ConnectionState { client, owner, .. } = connection;
        let mut owned = vec![client.keys.owned(owner)];
        client.call_with(&client.scripts.refresh_bindings, &mut owned, |call| call.arg(owner)).await?;
        self.refreshed = Instant::now();
        Ok(())
    }

    /// Requeues the messages of dead foreign owners, and overdue ones. `oldest` is the age of the oldest lease.
    async fn sweep_leases(
        &mut self,
        connection: &ConnectionState,
        oldest: Duration,
        snapshot: Option<LeaseSnapshot>,
    ) -> Result<(), Error> {
        let client = &connection.client;
        let options = &client.keys.options;
        if oldest < RENEWED_WITHIN.min(options.visibility_timeout) {
            return Ok(());
        }
        // The lock is left to expire. Taking it is a write, so the sweep ends here while Redis refuses renewals too.
        let turn = RedisLock::acquire(client, client.keys.own("swept"), TURN).await?;
        self.foreign = match snapshot {
            Some(snapshot) => snapshot.compare(connection).await?,
            None if turn.is_some() => LeaseSnapshot::take(client).await?,
            None => None,
        };
        // A worker that renews no leases requeues overdue ones on Celery's schedule, in `sweep_if_due`.
        if turn.is_none() || !connection.renews || oldest < options.visibility_timeout {
            return Ok(());
        }
        requeue_overdue(connection, /* of_living */ false).await
    }
}

/// Requeues the leases that are older than the visibility timeout. Those of living owners count only with `of_living`.
async fn requeue_overdue(connection: &ConnectionState, of_living: bool) -> Result<(), Error> {
    let (client, options) = (&connection.client, &connection.client.keys.options);
    // kombu's own lock, which keeps Python workers from doing the same.
    let mutex = client.keys.prefixed(&options.unacked_mutex_key);
    let Some(lock) = RedisLock::acquire(client, mutex, options.unacked_mutex_expire).await? else {
        return Ok(());
    };
    let outcome = requeue_found(connection, of_living).await;
    lock.release().await.and(outcome)
}

async fn requeue_found(connection: &ConnectionState, of_living: bool) -> Result<(), Error> {
    let client = &connection.client;
    let options = &client.keys.options;
    let call = client.call(&client.scripts.overdue_leases, |call| {
        call.arg(options.visibility_timeout.as_secs_f64())
            .arg(options.unacked_restore_limit.unwrap_or(OVERDUE_LIMIT))
            .arg(u8::from(of_living))
    });
    let mut leases: Vec<String> = redis::from_redis_value(call.await?).unwrap_or_default();
    if leases.len() > 1 {
        // The first entry is the time before which a lease counts as overdue.
        let limit = leases.remove(0);
        let count = requeue(connection, leases, Some(&limit)).await?;
        if count > 0 {
            tracing::warn!("{count} messages that were not acknowledged in time are back in their queues");
        }
    }
    Ok(())
}
