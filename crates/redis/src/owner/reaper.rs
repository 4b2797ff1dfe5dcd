//! Requeues the messages of dead owners, and those that Python workers have not acknowledged in time.
//!
//! A dead owner's messages are requeued at once. Python workers send no heartbeats: their leases count as abandoned
//! after the visibility timeout, as among themselves.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use celeriac_broker::Error;
use redis::{Cmd, Value};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::heartbeat::SilentOwners;
use super::redis_lock::RedisLock;
use super::sweeper::{self, Sweeper};
use super::{carried, shared_queues, vanished};
use crate::connection_state::ConnectionState;
use crate::error::is_temporary;
use crate::leases::{leases_of, requeue};
use crate::owner_name::is_worker;

/// How long one owner may reap others alone.
const REAP_LOCK_EXPIRES: Duration = Duration::from_secs(10);
/// How long an owner leaves a dead one to others after Redis has denied it a key.
const DENIED_PAUSE: Duration = Duration::from_secs(60);

/// Runs for as long as the connection exists. It reaps lost connections of this process, and the owners that the
/// heartbeat reports as dead.
pub(super) async fn run(connection: Weak<ConnectionState>, mut reports: mpsc::Receiver<SilentOwners>) {
    let mut sweeps = interval_at(Instant::now() + sweeper::DELAY, sweeper::INTERVAL);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let Some(mut lost) = connection.upgrade().map(|connection| connection.lost_owners.subscribe()) else {
        return;
    };
    lost.mark_changed();
    let (mut sweeper, mut denied) = (Sweeper::new(), HashMap::new());
    loop {
        let carries = connection.upgrade().is_some_and(|connection| carried::carries(&connection));
        let dead = tokio::select! {
            report = reports.recv() => match report {
                Some(dead) => dead,
                None => return,
            },
            Ok(()) = lost.changed() => {
                let Some(connection) = connection.upgrade() else { return };
                reap_lost_connections(&connection).await;
                continue;
            }
            () = sleep(carried::LOOK), if carries => {
                let Some(connection) = connection.upgrade() else { return };
                reap_lost_connections(&connection).await;
                continue;
            }
            _ = sweeps.tick() => SilentOwners::new(),
        };
        let Some(connection) = connection.upgrade() else { return };
        let outcome = if dead.is_empty() {
            sweeper.sweep(&connection).await
        } else {
            reap_all(&connection, &dead, &mut denied).await
        };
        match outcome {
            Ok(()) => {}
            Err(error) if can_wait(&error) => warn_of_temporary(&error),
            Err(error) => return connection.lose(error),
        }
    }
}

/// Whether the work can be left to a later attempt, or to an owner whose user may use the queues.
fn can_wait(error: &Error) -> bool {
    is_temporary(error) || matches!(error, Error::AccessRefused { .. })
}

fn warn_of_temporary(error: &Error) {
    tracing::warn!("Cannot requeue the messages of dead workers, trying again later: {error}");
}

/// Reaps the lost connections of this process at once: other workers would wait for their heartbeats first.
async fn reap_lost_connections(connection: &ConnectionState) {
    let mut lost = connection.lost_owners.borrow().clone();
    if !is_worker(&connection.owner) {
        // A worker hands over its last acknowledgements before it connects again.
        lost.retain(|owner| !is_worker(owner));
    } else if let Err(error) = carried::settle(connection).await {
        tracing::debug!("the leases of a lost connection are settled later: {error}");
        return sleep(carried::LOOK * 20).await;
    }
    for owner in lost {
        if let Err(error) = reap_lost(connection, &owner).await {
            tracing::debug!("what a lost connection held comes back later: {error}");
            // This connection is lost too, so the next one tries again.
            if matches!(error, Error::Lost(_)) {
                return;
            }
        }
        connection.lost_owners.send_if_modified(|lost| {
            lost.retain(|other| *other != owner);
            false
        });
    }
}

async fn reap_lost(connection: &ConnectionState, owner: &str) -> Result<(), Error> {
    let (client, mut score) = (&connection.client, Cmd::new());
    score.arg("ZSCORE").arg(client.keys.own("owners")).arg(owner);
    let last_seen: Option<String> = redis::from_redis_value(client.query(&score).await?).unwrap_or_default();
    if let Some(last_seen) = last_seen {
        reap_without_lock(connection, owner, &last_seen).await?;
    }
    Ok(())
}

/// Reaps several owners. After a failure of Redis the lock is kept until it expires, so that nobody tries again at once.
/// A denial concerns only this user: `denied` has its time for each owner.
async fn reap_all(
    connection: &ConnectionState,
    dead: &SilentOwners,
    denied: &mut HashMap<String, Instant>,
) -> Result<(), Error> {
    denied.retain(|_, at| at.elapsed() < DENIED_PAUSE);
    let dead: Vec<_> = dead.iter().filter(|(owner, _)| !denied.contains_key(owner.as_str())).collect();
    if dead.is_empty() {
        return Ok(());
    }
    let Some(lock) = acquire_reap_lock(connection).await? else { return Ok(()) };
    let mut is_done = true;
    for (owner, last_seen) in dead {
        match reap_without_lock(connection, owner, last_seen).await {
            Err(error @ Error::AccessRefused { .. }) => {
                tracing::warn!(
                    "Cannot requeue the messages of {owner}; leaving them to other workers: {error}"
                );
                denied.insert(owner.clone(), Instant::now());
            }
            Err(error) if can_wait(&error) => {
                warn_of_temporary(&error);
                is_done = false;
            }
            reaped => drop(reaped?),
        }
    }
    if is_done { lock.release().await } else { Ok(()) }
}

/// Reaps an owner: requeues its messages, and deletes the queues that go with it. From then on it cannot send
/// heartbeats; if it is still running, it learns that it has lost its messages. Returns how many messages were
/// requeued; `None` when another owner is reaping, or this one has sent a heartbeat since `last_seen`.
pub(crate) async fn reap_owner(
    connection: &ConnectionState,
    owner: &str,
    last_seen: &str,
) -> Result<Option<i64>, Error> {
    let Some(lock) = acquire_reap_lock(connection).await? else { return Ok(None) };
    let count = reap_without_lock(connection, owner, last_seen).await?;
    lock.release().await.map(|()| count)
}

/// The lock only saves others the same work: reaping an owner twice does no harm.
async fn acquire_reap_lock(connection: &ConnectionState) -> Result<Option<RedisLock<'_>>, Error> {
    let client = &connection.client;
    RedisLock::acquire(client, client.keys.own("burial"), REAP_LOCK_EXPIRES).await
}

async fn reap_without_lock(
    connection: &ConnectionState,
    owner: &str,
    last_seen: &str,
) -> Result<Option<i64>, Error> {
    let client = &connection.client;
    let is_dead = client.call(&client.scripts.mark_dead, |call| call.arg(owner).arg(last_seen)).await?;
    if is_dead != Value::Int(1) {
        return Ok(None);
    }
    shared_queues::empty_handovers(connection, owner).await?;
    let leases = leases_of(client, owner).await?;
    if !leases.is_empty() && is_worker(owner) {
        vanished::note_reaping(client, owner).await;
    }
    let count = requeue(connection, leases, None).await?;
    client.call(&client.scripts.leave, |call| call.arg(owner)).await?;
    if count > 0 {
        tracing::warn!("{owner} is gone: {count} messages that it held are back in their queues");
    }
    Ok(Some(count))
}
