//! Carries the leases of a worker's lost sessions over to its next connection, the *carrier*.
//!
//! If they were simply requeued, a task that has ended would run again, and one that still runs would start beside itself.
//!
//! | the task of a lease | the carrier |
//! |---|---|
//! | is acknowledged | deletes the lease |
//! | is acknowledged *provisionally* | deletes it, unless a restart of Redis may have lost what the task wrote |
//! | still runs | renames it to a tag of its own, and renews it |
//! | any other | lets it return to its queue |

use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{Error, Unsettled};
use tokio::time::Instant;

use super::vanished;
use crate::connection_state::ConnectionState;
use crate::endpoint::LostSession;
use crate::{leases, taken};

/// The time between two checks whether a carried task has ended.
pub(super) const LOOK: Duration = Duration::from_millis(50);
/// The longest time between two renewals of the carried leases.
const RENEWAL: Duration = Duration::from_secs(10);

pub(crate) fn carries(connection: &ConnectionState) -> bool {
    lock(&connection.lost_sessions).iter().any(|session| session.carrier.as_ref() == Some(&connection.owner))
}

/// Takes over the lost sessions that have no carrier, and applies the table to their tasks as they stand now. After an
/// error, another call continues the work.
pub(super) async fn settle(connection: &ConnectionState) -> Result<(), Error> {
    settle_all(connection, false).await
}

/// Like [`settle`], for a connection that closes. It also requeues the messages of tasks that still run.
pub(crate) async fn give_up(connection: &ConnectionState) -> Result<(), Error> {
    settle(connection).await?;
    settle_all(connection, true).await
}

async fn settle_all(connection: &ConnectionState, is_closing: bool) -> Result<(), Error> {
    let _only_one = connection.carrying.lock().await;
    for session in adopt(connection) {
        // This tells the worker which leases Redis has lost, so it must precede any change to them.
        vanished::report(connection, &session).await?;
        let Unsettled { mut acknowledged, mut provisional, failed, mut held, .. } = (session.unsettled)();
        // After a mere timeout, Celery would have waited and acknowledged its failed tasks. Otherwise they return.
        provisional.extend(failed.into_iter().filter(|_| session.was_silent));
        // `held` are the running tasks. A worker without renewal acts like Celery, which requeues them on reconnecting.
        if is_closing || !connection.renews {
            held.clear();
        }
        let pause = RENEWAL.min(connection.client.keys.options.visibility_timeout / 4);
        // `carried` has the tags that the carrier has last renewed, and the time of that.
        let is_up_to_date =
            session.carried.as_ref().is_some_and(|(tags, at)| *tags == held && at.elapsed() < pause);
        if is_up_to_date {
            continue;
        }
        // A restart erases the `mark`, a token from the time of connecting. If it exists, so do the tasks' writes.
        if let Some(mark) = session.mark.as_ref().filter(|_| !provisional.is_empty())
            && connection.client.has_mark(mark).await?
        {
            acknowledged.extend(provisional);
        }
        update(connection, &session, &acknowledged, &held).await?;
        let mut sessions = lock(&connection.lost_sessions);
        if let Some(at) = sessions.iter().position(|other| other.prefixes.last() == session.prefixes.last()) {
            // All leases now have the newest prefix, so the earlier ones are dropped.
            sessions[at].prefixes.drain(..session.prefixes.len() - 1);
            if held.is_empty() {
                sessions.remove(at);
            } else {
                sessions[at].carried = Some((held, Instant::now()));
            }
        }
    }
    Ok(())
}

/// Becomes the carrier of the sessions that have none, and returns all that this connection carries.
fn adopt(connection: &ConnectionState) -> Vec<LostSession> {
    let (mut sessions, owner) = (lock(&connection.lost_sessions), &connection.owner);
    for session in
        sessions.iter_mut().filter(|session| session.carrier.is_none() && connection.check().is_ok())
    {
        session.prefixes.push(format!("{owner}.{}.", connection.sessions.next_id()));
        (session.carrier, session.carried) = (Some(owner.clone()), None);
        if std::mem::take(&mut session.has_moved) {
            // To the tasks, a move is a pause of one server.
            (session.mark, session.was_silent) = (connection.mark.clone(), true);
        }
    }
    sessions.iter().filter(|session| session.carrier.as_ref() == Some(owner)).cloned().collect()
}

/// Deletes the acknowledged leases, renames and renews the held ones, and requeues those that are held no more.
async fn update(
    connection: &ConnectionState,
    LostSession { prefixes, carried, .. }: &LostSession,
    acknowledged: &[u64],
    held: &[u64],
) -> Result<(), Error> {
    let (client, Some(own)) = (&connection.client, prefixes.last()) else { return Ok(()) };
    // The tag of a lease is a prefix `owner.session.` and a number. The last prefix is the carrier's.
    let session = own.rsplit('.').nth(1).and_then(|id| id.parse().ok()).unwrap_or_default();
    // `taken` lists the leases that this connection may hold, so that the next one finds them without a scan.
    held.iter().for_each(|tag| connection.taken.add(session, taken::one(tag)));
    for prefix in prefixes {
        let ended: Vec<_> = acknowledged.iter().map(|tag| format!("{prefix}{tag}")).collect();
        leases::end(client, &ended).await?;
        let pairs: Vec<_> =
            held.iter().flat_map(|tag| [format!("{prefix}{tag}"), format!("{own}{tag}")]).collect();
        for pairs in pairs.chunks(leases::MAX_ENDED) {
            client.call(&client.scripts.carry_leases, |call| call.arg(pairs)).await?;
        }
    }
    let before = carried.iter().flat_map(|(tags, _)| tags);
    let returned = before.filter(|tag| held.binary_search(tag).is_err());
    // The acknowledged ones are gone by now.
    leases::requeue(connection, returned.clone().map(|tag| format!("{own}{tag}")).collect(), None).await?;
    connection.taken.remove(session, returned.map(taken::one));
    Ok(())
}
