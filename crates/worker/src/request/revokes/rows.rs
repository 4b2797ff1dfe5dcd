//! Updates PostgreSQL's table of revokes when the app takes revokes back. That broker has a row for each revoked id,
//! and flags such a task when it delivers it.
//!
//! The sender of a revoke writes its row. An *undo* deletes rows, and may overtake a revoke that is still on its way to this worker.
//! So a revoke that arrives soon after an undo causes a *redo*, which writes its row again.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use celeriac_broker::lock::lock;
use celeriac_broker::revocation::Stamp;
use celeriac_broker::{Error, PublisherConnection};
use celeriac_protocol::{REVOKES_MAX, Revoked};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::base::log_target;
use crate::base::wall::now;

/// For so many seconds after an undo, a revoke that arrives may be one whose row the undo has deleted.
const REORDERED: f64 = 60.0;
/// The most changes that wait for the broker.
const CAPACITY: usize = 50_000;
/// The first and the longest pause after a failure.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(8));
/// In an undo, the empty id stands for all ids.
const ALL: String = String::new();

pub(crate) struct Rows {
    changes: mpsc::Sender<Change>,
    /// How many of them the broker does not have yet.
    open: watch::Sender<usize>,
    /// The ids that were undone recently, each with its time, and the time of the last undo of all ids.
    undone: Mutex<(Revoked, f64)>,
}

enum Change {
    Undo(Vec<String>),
    Redo(Vec<String>),
}

impl Rows {
    pub(crate) fn start(publisher: Arc<PublisherConnection>, lifetime: Duration) -> Self {
        let ((changes, waiting), open) = (mpsc::channel(CAPACITY), watch::Sender::new(0));
        tokio::spawn(store_all(publisher, lifetime, waiting, open.clone()));
        Rows { changes, open, undone: Mutex::new((Revoked::new(REVOKES_MAX, REORDERED), f64::MIN)) }
    }

    /// Writes the rows that revoke these ids and stamps. As in Celery, a lifetime of zero means that they never expire
    /// (`celery/utils/collections.py`, `LimitedSet`).
    pub(crate) async fn write(
        publisher: &PublisherConnection,
        ids: &[String],
        stamps: &[Stamp],
        lifetime: Duration,
    ) -> Result<(), Error> {
        let connection = publisher.connection().await?;
        let Some(rows) = connection.rows() else { return Ok(()) };
        let written =
            rows.revoke(ids, stamps, if lifetime.is_zero() { Duration::MAX } else { lifetime }).await;
        publisher.note_outcome(&connection, &written);
        written
    }

    pub(super) fn undo(&self, ids: &[String]) {
        let keys: Vec<_> = ids.iter().filter(|id| **id != ALL).cloned().collect();
        let (recent, _) = &mut *lock(&self.undone);
        keys.iter().for_each(|key| _ = recent.revoke(key, now()));
        self.add(Change::Undo(keys));
    }

    pub(super) fn undo_all(&self) {
        let (_, cleared) = &mut *lock(&self.undone);
        *cleared = now();
        self.add(Change::Undo(vec![ALL]));
    }

    /// Writes the rows of newly revoked ids again, if this worker may have deleted them.
    pub(super) fn redo(&self, ids: &[String]) {
        let (recent, cleared) = &mut *lock(&self.undone);
        recent.purge(now());
        let is_cleared = now() < *cleared + REORDERED;
        let keys = ids.iter().filter(|id| is_cleared || recent.contains(id)).cloned();
        self.add(Change::Redo(keys.collect()));
    }

    /// Waits until the broker has all changes, for a limited time.
    pub(super) fn until_stored(&self, limit: Duration) -> impl Future<Output = ()> + use<> {
        let mut open = self.open.subscribe();
        async move { _ = timeout(limit, open.wait_for(|count| *count == 0)).await }
    }

    fn add(&self, change: Change) {
        let (Change::Undo(keys) | Change::Redo(keys)) = &change;
        if keys.is_empty() {
            return;
        }
        match self.changes.try_reserve() {
            Ok(place) => {
                self.open.send_modify(|count| *count += 1);
                place.send(change);
            }
            Err(_) => {
                tracing::warn!(target: log_target::REVOKES, "The broker misses a change of revokes: too many wait");
            }
        }
    }
}

/// Sends the changes to the broker in order. It retries after connection errors, and gives a change up after any other.
async fn store_all(
    publisher: Arc<PublisherConnection>,
    lifetime: Duration,
    mut waiting: mpsc::Receiver<Change>,
    open: watch::Sender<usize>,
) {
    while let Some(change) = waiting.recv().await {
        let mut pauses = Backoff::new(PAUSES.0, PAUSES.1);
        while let Err(error) = store(&publisher, &change, lifetime).await {
            tracing::warn!(target: log_target::REVOKES, "Cannot change the revokes in the broker: {error}");
            if !matches!(error, Error::Connect { .. } | Error::Lost(_)) || waiting.is_closed() {
                break;
            }
            sleep(pauses.pause()).await;
        }
        open.send_modify(|count| *count -= 1);
    }
}

async fn store(publisher: &PublisherConnection, change: &Change, lifetime: Duration) -> Result<(), Error> {
    let keys = match change {
        Change::Undo(keys) => keys,
        Change::Redo(keys) => return Rows::write(publisher, keys, &[], lifetime).await,
    };
    let connection = publisher.connection().await?;
    let Some(rows) = connection.rows() else { return Ok(()) };
    let undone = rows.undo_revoke(keys).await;
    publisher.note_outcome(&connection, &undone);
    undone
}
