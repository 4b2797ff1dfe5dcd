//! Releases the owners whose connections are lost, from a later connection of the same process. Otherwise their
//! messages would stay blocked until their leases end. An *owner* is a connection that consumes, and each message that
//! it holds is a row with its id.
//!
//! A worker's next owner is the *heir* of the lost one, and *carries* the rows of its sessions until their tasks end. If they were
//! simply requeued, a task that has ended would run again, and one that still runs would start beside itself.

use std::collections::{BTreeMap, HashSet};
use std::sync::Mutex;

use celeriac_broker::lock::lock;
use celeriac_broker::{AskUnsettled, Error, Unsettled};
use tokio_postgres::types::Type;

use super::poll::End;
use crate::link::{Link, Parameter, column};

/// The owners of a transport that the server still takes for alive.
#[derive(Default)]
pub(crate) struct LostOwners {
    clients: Mutex<Vec<i64>>,
    /// Only a worker's next connection releases these, since the worker has added its `sessions` by then.
    workers: Mutex<Vec<i64>>,
    pub(super) sessions: Mutex<Vec<Carried>>,
}

/// A lost session of a worker.
pub(super) struct Carried {
    /// The ids of its rows, by tag.
    pub rows: BTreeMap<u64, i64>,
    /// Asks the worker what has become of each delivery by now.
    pub unsettled: AskUnsettled,
    /// The server's marks in the time of the session.
    pub marks: Marks,
    /// Whether the owner has ended because its lease ran out, rather than by a broken connection.
    pub has_lapsed: bool,
}

/// The rows of an owner that do not return to their queues when it ends.
#[derive(Default)]
pub(super) struct Inheritance {
    pub heir: Option<i64>,
    pub acknowledged: Vec<i64>,
    /// These go to the heir.
    pub kept: Vec<i64>,
}

/// What shows a worker whether it has the same server after a reconnect.
#[derive(Clone, Default)]
pub(super) struct Marks {
    /// Changes with a restart or a failover.
    mark: String,
    /// Changes with a failover.
    timeline: String,
    /// Whether commits wait for a standby, so that a failover loses none.
    pub is_replicated: bool,
    /// Tells a limit store whether it is in the same database.
    pub database: Option<String>,
}

impl Marks {
    pub(super) async fn read(link: &Link) -> Result<Self, Error> {
        let sql =
            "SELECT @schema@.mark(), @schema@.timeline(), @schema@.is_replicated(), @schema@.database_mark()";
        let row = link.row(sql, &[]).await?;
        let (mark, timeline) = (column(&row, 0)?, column(&row, 1)?);
        Ok(Marks { mark, timeline, is_replicated: column(&row, 2)?, database: column(&row, 3)? })
    }

    /// Whether the server of `now` may lack what this one has committed.
    pub(super) fn may_lack_commits(&self, now: &Marks) -> bool {
        !self.is_replicated && self.timeline != now.timeline
    }

    pub(super) fn is_same_start(&self, now: &Marks) -> bool {
        self.mark == now.mark
    }
}

impl LostOwners {
    pub(super) fn add(&self, owner: i64, is_worker: bool) {
        lock(if is_worker { &self.workers } else { &self.clients }).push(owner);
    }

    /// Requeues what lost clients have held, and frees their exclusive queues.
    pub(crate) async fn release_clients(&self, link: &Link) -> Result<(), Error> {
        release_all(&self.clients, link, &Inheritance::default()).await.map(drop)
    }

    /// The same for workers. Returns the rows that the heir has got.
    pub(super) async fn release_workers(
        &self,
        link: &Link,
        inheritance: &Inheritance,
    ) -> Result<HashSet<i64>, Error> {
        release_all(&self.workers, link, inheritance).await
    }
}

async fn release_all(
    owners: &Mutex<Vec<i64>>,
    link: &Link,
    inheritance: &Inheritance,
) -> Result<HashSet<i64>, Error> {
    let (lost, mut inherited) = (lock(owners).clone(), HashSet::new());
    for owner in lost {
        inherited.extend(release(link, owner, inheritance).await?.1);
        lock(owners).retain(|other| *other != owner);
    }
    Ok(inherited)
}

/// Ends an owner. Returns the number of messages that are back in their queues, and the rows that the heir has got.
pub(super) async fn release(
    link: &Link,
    owner: i64,
    inheritance: &Inheritance,
) -> Result<(i32, Vec<i64>), Error> {
    let Inheritance { heir, acknowledged, kept } = inheritance;
    let parameters: [Parameter<'_>; 4] = [
        (&owner, Type::INT8),
        (heir, Type::INT8),
        (acknowledged, Type::INT8_ARRAY),
        (kept, Type::INT8_ARRAY),
    ];
    let answer = link.row("CALL @schema@.release($1, $2, $3, $4)", &parameters).await?;
    Ok((column(&answer, 0)?, column::<Option<_>>(&answer, 1)?.unwrap_or_default()))
}

impl Carried {
    /// The id of each row, with how to settle it; `None` while its task still runs. `now` has the current server's
    /// marks. Without `keeps_running`, the rows of running tasks are requeued.
    pub(super) fn ends(&self, now: &Marks, keeps_running: bool) -> impl Iterator<Item = (i64, Option<End>)> {
        // These lists have the tags of deliveries. The tasks of `held` still run.
        let Unsettled { mut acknowledged, provisional, failed, held, .. } = (self.unsettled)();
        // `provisional` tasks have ended, but must run again if a failover may have lost what they wrote.
        if !self.marks.may_lack_commits(now) {
            acknowledged.extend(provisional);
        }
        // A `failed` task may have failed because the server was away, and then runs again. It is acknowledged only if
        // the server stayed up: the lease has lapsed, with no broken connection, and the mark is unchanged, since
        // behind a pooler a restart looks like a lapse too.
        if self.has_lapsed && self.marks.is_same_start(now) {
            acknowledged.extend(failed);
        }
        acknowledged.sort_unstable();
        self.rows.iter().map(move |(tag, id)| match acknowledged.binary_search(tag) {
            Ok(_) => (*id, Some(End::Acknowledged)),
            Err(_) if keeps_running && held.binary_search(tag).is_ok() => (*id, None),
            Err(_) => (*id, Some(End::Requeued)),
        })
    }
}
