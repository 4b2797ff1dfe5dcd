//! Requeues the messages of dead owners, and those that Python workers have not acknowledged in time.
//!
//! An *owner* is a connection that holds leases and sends heartbeats. To *reap* a dead one is to mark it as dead,
//! requeue its messages, and unregister it. Python workers send no heartbeats: the [`Sweeper`] requeues their leases
//! after the visibility timeout, as they do among themselves.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::{Duration, SystemTime};

use celeriac_broker::Error;
use celeriac_broker::backoff::Backoff;
use redis::{Cmd, Value};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::heartbeat::{self, Look, Report, Request};
use super::redis_lock::RedisLock;
use super::sweeper::Sweeper;
use super::{carried, shared_queues, vanished};
use crate::connection_state::ConnectionState;
use crate::endpoint::LostOwner;
use crate::error::is_temporary;
use crate::leases::{existing, leases_of, leases_of_all, requeue_abandoned};
use crate::owner_name::{self, is_worker};

/// The lifetime of the lock that lets only one owner reap at a time.
const REAP_LOCK_EXPIRES: Duration = Duration::from_secs(10);
/// How long an owner leaves a dead one to others after Redis has denied it a key.
const DENIED_PAUSE: Duration = Duration::from_secs(60);

/// Runs for as long as the connection exists. It reaps lost connections of this process, and the owners that the
/// heartbeat reports as dead.
pub(super) async fn run(connection: Weak<ConnectionState>, mut reports: mpsc::Receiver<Report>) {
    let Some(mut lost) = connection.upgrade().map(|connection| connection.lost_owners.subscribe()) else {
        return;
    };
    lost.mark_changed(); // the first round handles those that were lost before
    let (mut sweeper, mut denied) = (Sweeper::new(), HashMap::new());
    let mut pauses = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));
    loop {
        // While this connection keeps the leases of a lost one's running tasks, it often checks for their end.
        let carries = connection.upgrade().is_some_and(|connection| carried::carries(&connection));
        let report = tokio::select! {
            report = reports.recv() => match report {
                Some(report) => Some(report),
                None => return,
            },
            Ok(()) = lost.changed() => None,
            () = sleep(carried::LOOK), if carries => None,
        };
        let Some(connection) = connection.upgrade() else { return };
        let outcome = match report {
            Some(report) => match reap_all(&connection, &report, &mut denied).await {
                Err(error) if !can_wait(&error) => Err(error),
                reaped => sweeper.sweep_if_due(&connection, &report).await.and(reaped),
            },
            None => {
                reap_lost_connections(&connection, &mut pauses).await;
                Ok(())
            }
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
async fn reap_lost_connections(connection: &ConnectionState, pauses: &mut Backoff) {
    let mut lost = connection.lost_owners.borrow().clone();
    if !is_worker(&connection.owner) {
        // A lost worker connection is left to the worker's next one, which first applies its last acknowledgements.
        lost.retain(|owner| !is_worker(&owner.name));
    } else if let Err(error) = carried::settle(connection).await {
        tracing::debug!("the leases of a lost connection are settled later: {error}");
        return sleep(pauses.pause()).await;
    }
    pauses.reset();
    for owner in lost {
        if let Err(error) = reap_lost(connection, &owner).await {
            tracing::debug!("what a lost connection held comes back later: {error}");
            // This connection is lost too, so the next one tries again.
            if matches!(error, Error::Lost(_)) {
                return;
            }
        }
        // `false` removes the owner without waking the reapers.
        connection.lost_owners.send_if_modified(|lost| {
            lost.retain(|other| other.name != owner.name);
            false
        });
    }
}

/// Reaps one lost connection of this process, unless it is unregistered already.
async fn reap_lost(connection: &ConnectionState, owner: &LostOwner) -> Result<(), Error> {
    let LostOwner { name, taken, mark } = owner;
    let client = &connection.client;
    let score = client.query(Cmd::new().arg("ZSCORE").arg(client.keys.own("owners")).arg(name)).await?;
    let last_seen: Option<String> = redis::from_redis_value(score).unwrap_or_default();
    if let Some(last_seen) = last_seen
        && mark_dead(connection, name, &last_seen).await?
    {
        // Looking up the tags that the connection remembers is cheaper than a scan. That suffices only while Redis has
        // the `mark`: a restart or failover erases it, and may bring back leases that had ended.
        let leases = match taken.tags(name).zip(mark.as_ref()) {
            Some((tags, mark)) if client.has_mark(mark).await? => existing(client, tags).await?,
            _ => leases_of(client, name).await?,
        };
        remove(connection, name, leases, None).await?;
    }
    Ok(())
}

/// Reaps the dead owners of a report. After a failure the lock is left to expire, so that nobody retries at once.
/// `denied` has the owners whose queues this user's ACL forbids, with the time of the denial; they are skipped.
async fn reap_all(
    connection: &ConnectionState,
    report: &Report,
    denied: &mut HashMap<String, Instant>,
) -> Result<(), Error> {
    denied.retain(|_, at| at.elapsed() < DENIED_PAUSE);
    if report.verdict.dead.keys().all(|owner| denied.contains_key(owner)) {
        return Ok(());
    }
    let Some(lock) = acquire_reap_lock(connection).await? else { return Ok(()) };
    let (mut dead, mut marked) = (report.verdict.dead.clone(), HashMap::new());
    // A heartbeat lists only a sample of the *late* owners, whose heartbeats are overdue. So this asks for all.
    if report.has_more {
        let (mut watch, asked) = (report.watch, Instant::now());
        let late = heartbeat::send(connection, Request { look: Look::All, ..Request::default() }).await?.late;
        // That heartbeat has cancelled any long idle pause (`pulse.rs`), so the regular heartbeats must resume.
        connection.pulse.stir();
        // `place` identifies this machine: an owner whose process has ended here is dead at once.
        dead.extend(watch.judge(late, owner_name::place().as_deref(), asked, Instant::now()).dead);
    }
    for (owner, last_seen) in dead {
        if !denied.contains_key(&owner) && mark_dead(connection, &owner, &last_seen).await? {
            marked.insert(owner, seconds(&last_seen));
        }
    }
    let mut is_done = true;
    let leases = leases_of_all(&connection.client, &Vec::from_iter(marked.keys().cloned())).await;
    for (owner, last_seen) in marked {
        let outcome = match &leases {
            Ok(leases) => {
                let own = leases.get(&owner).cloned().unwrap_or_default();
                remove(connection, &owner, own, is_worker(&owner).then_some(last_seen)).await
            }
            Err(error) => Err(error.clone()),
        };
        match outcome {
            Err(error @ Error::AccessRefused { .. }) => {
                tracing::warn!(
                    "Cannot requeue the messages of {owner}; leaving them to other workers: {error}"
                );
                denied.insert(owner, Instant::now());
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
    let count = match mark_dead(connection, owner, last_seen).await? {
        true => Some(remove(connection, owner, leases_of(&connection.client, owner).await?, None).await?),
        false => None,
    };
    lock.release().await.map(|()| count)
}

/// The lock only saves others the same work: reaping an owner twice does no harm.
async fn acquire_reap_lock(connection: &ConnectionState) -> Result<Option<RedisLock<'_>>, Error> {
    let client = &connection.client;
    RedisLock::acquire(client, client.keys.own("burial"), REAP_LOCK_EXPIRES).await
}

/// Marks an owner as dead, so that it takes no more leases. False if it has sent a heartbeat since `last_seen`.
async fn mark_dead(connection: &ConnectionState, owner: &str, last_seen: &str) -> Result<bool, Error> {
    let client = &connection.client;
    Ok(client.call(&client.scripts.mark_dead, |call| call.arg(owner).arg(last_seen)).await? == Value::Int(1))
}

/// Converts a heartbeat's time from ms to seconds. An owner that is marked as dead has the time 0, which becomes now.
fn seconds(last_seen: &str) -> u64 {
    let millis = last_seen.parse::<f64>().ok().map(|millis| millis as u64).filter(|millis| *millis > 0);
    millis.map_or_else(
        || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        |millis| millis.div_ceil(1000),
    )
}

/// Removes a marked owner that has these leases. Returns how many messages were requeued. For a dead worker,
/// `last_seen` is its last sign of life, which each message gets as a header.
async fn remove(
    connection: &ConnectionState,
    owner: &str,
    leases: Vec<String>,
    last_seen: Option<u64>,
) -> Result<i64, Error> {
    let client = &connection.client;
    // Requeues the messages that had left their queues for this owner, and have no lease yet.
    shared_queues::empty_handovers(connection, owner).await?;
    // A key records the reaping, so that a returning worker knows that its messages were requeued and not lost. Another
    // process needs it even if no leases are left, since the visibility timeout may have requeued them.
    let is_own = connection.lost_owners.borrow().iter().any(|lost| lost.name == owner);
    if is_worker(owner) && !(is_own && leases.is_empty()) {
        vanished::note_reaping(client, owner).await;
    }
    let count = requeue_abandoned(connection, leases, None, last_seen).await?;
    client
        .call_with(&client.scripts.leave, &mut vec![client.keys.owned(owner)], |call| call.arg(owner))
        .await?;
    if count > 0 {
        tracing::warn!("{owner} is gone: {count} messages that it held are back in their queues");
    }
    Ok(count)
}
