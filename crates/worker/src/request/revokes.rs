//! The revoked ids and stamps that a worker knows, and the check whether a request is revoked or has expired.

mod results;
mod rows;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use celeriac_broker::lock::lock;
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::revoked::{WORKFLOW_REVOKED, WORKFLOW_STAMP};
use celeriac_protocol::{Revoked, Value, repr};
use chrono::{DateTime, Utc};
use tokio::time::Instant;

pub(crate) use self::results::RevokedResults;
pub(crate) use self::rows::Rows;
use crate::base::{log_target, wall};
use crate::metrics::counters::{Counters, TaskState};
use crate::request::{HeldRequests, RequestInfo};

/// The most revoked values of stamps.
pub(crate) const STAMPS: usize = 10_000;

/// The longest header and value of a stamp, in bytes.
pub(crate) const SIZE: usize = 1024;

/// When a worker undoes the revokes of all its ids, it tells the broker at most so many by name. Beyond that it says
/// "all", because every worker sends the same list.
pub(crate) const MAX_NAMED: usize = 100;

/// Revoked values by header, as JSON so that they can be hashed.
pub(crate) type Stamps = HashMap<String, HashSet<Bytes>>;

/// Gets the ids that may run again, and the number of those that are still revoked.
type OnForget = Box<dyn Fn(&[String], usize) + Send + Sync>;

/// All revoked ids and stamps that this worker knows.
#[derive(Default)]
pub struct Revokes {
    /// False until something is revoked: nothing is looked up until then.
    any: AtomicBool,
    ids: Mutex<Revoked>,
    stamps: Mutex<Stamps>,
    /// The numbers of changes of the ids and of the stamps.
    pub(crate) id_changes: AtomicU64,
    pub(crate) stamp_changes: AtomicU64,
    /// Is told of undone revokes. The mutex keeps this type `UnwindSafe`.
    on_forget: Mutex<Option<OnForget>>,
    /// Updates the broker's table of revokes, if it has one (PostgreSQL). By that, it flags revoked tasks at delivery.
    rows: Mutex<Option<Rows>>,
    /// Only in an app's tests, which may control tokio's clock: one moment, in seconds since 1970 and by that clock.
    test_epoch: Option<(f64, Instant)>,
}

/// Why a task does not run.
#[derive(Debug, Clone, PartialEq)]
pub enum Revocation {
    Expired,
    Id,
    /// The id of its workflow was revoked.
    Workflow,
    /// A stamp that it carries was revoked.
    Stamp {
        header: String,
        value: Value,
    },
}

impl Revocation {
    pub fn is_expired(&self) -> bool {
        matches!(self, Revocation::Expired)
    }

    /// The reason that is stored as its result.
    pub fn state(&self) -> &'static str {
        match self {
            Revocation::Expired => "expired",
            Revocation::Workflow => WORKFLOW_REVOKED,
            Revocation::Id | Revocation::Stamp { .. } => "revoked",
        }
    }

    /// Counts and logs the discarded request.
    pub fn tell(&self, info: &RequestInfo, counters: &Counters) {
        info.count(if self.is_expired() { TaskState::Expired } else { TaskState::Revoked }, counters);
        let stamp = match self {
            Revocation::Expired | Revocation::Id => String::new(),
            Revocation::Workflow => " (its workflow is revoked)".to_owned(),
            Revocation::Stamp { header, value } => {
                format!(" (revoked by header: {{'{header}': {}}})", repr::value(value))
            }
        };
        tracing::info!(target: log_target::REVOKES, "Discarding revoked task: {}{stamp}", info.label());
    }
}

impl Revokes {
    /// Remembers at most `limit` ids, each for `expires` seconds.
    pub(crate) fn new(limit: usize, expires: f64) -> Self {
        Revokes { ids: Mutex::new(Revoked::new(limit, expires)), ..Revokes::default() }
    }

    /// Makes a revoke outlast its expiry for as long as its task is among these requests. With `keeps_random_ids`, the
    /// revoke of a random UUID does not expire at all.
    pub(crate) fn lasting(self, requests: Arc<HeldRequests>, keeps_random_ids: bool) -> Self {
        self.ids().on_leave(move |id| requests.keep_revoked(id));
        if keeps_random_ids {
            self.ids().keep_random_ids();
        }
        self
    }

    pub(crate) fn with_rows(self, rows: Option<Rows>) -> Self {
        Revokes { rows: Mutex::new(rows), ..self }
    }

    /// With the time of a program's test, ids expire by tokio's clock.
    pub(crate) fn with_test_time(self, now: Option<DateTime<Utc>>) -> Self {
        let test_epoch = now.map(|now| (now.timestamp_micros() as f64 / 1e6, Instant::now()));
        Revokes { test_epoch, ..self }
    }

    /// The time by which ids expire, in seconds since 1970.
    pub(crate) fn now(&self) -> f64 {
        self.test_epoch.map_or_else(wall::now, |(time, instant)| time + instant.elapsed().as_secs_f64())
    }

    pub fn check(&self, info: &RequestInfo, now: DateTime<Utc>) -> Option<Revocation> {
        // The time that a task has waited for the judge does not count towards its expiry.
        if info.is_expired(info.progress.held_up().map_or(now, |since| since.min(now))) {
            // Unlike in Celery, an expired task is not added to the revoked ids. A redelivery is expired by its own
            // header, and workers that compare their revoked ids would find differences forever.
            return Some(Revocation::Expired);
        }
        self.find(info)
    }

    pub(crate) fn find(&self, info: &RequestInfo) -> Option<Revocation> {
        if !self.any.load(Ordering::Acquire) {
            return None;
        }
        let workflow = info.headers.stamps.get(WORKFLOW_STAMP).and_then(Value::as_str);
        if workflow.is_some_and(|id| self.ids().contains(id)) {
            return Some(Revocation::Workflow);
        }
        // `stays_revoked` marks a request whose id has expired from the set while the worker held it.
        if self.ids().contains(&info.headers.id) || info.progress.stays_revoked.load(Ordering::Relaxed) {
            return Some(Revocation::Id);
        }
        let stamps = self.stamps();
        if stamps.is_empty() {
            return None;
        }
        let headers = info.headers.stamped_headers.iter().flatten();
        headers
            .filter_map(|header| Some((header, stamps.get(header)?, info.headers.stamps.get(header)?)))
            .find_map(|(header, revoked, stamp)| {
                let value = items(stamp)
                    .iter()
                    .find(|value| json(value).is_some_and(|json| revoked.contains(&json)))?;
                Some(Revocation::Stamp { header: header.clone(), value: value.clone() })
            })
    }

    pub(crate) fn ids(&self) -> MutexGuard<'_, Revoked> {
        lock(&self.ids)
    }

    /// Revokes ids now. Those that are revoked already keep their time.
    pub fn take_over(&self, ids: &[String]) {
        let now = self.now();
        self.change_ids(|revoked| {
            for id in ids {
                revoked.add(id, now);
            }
        });
    }

    /// Lets these ids run again. Other workers that know them may pass them on once more.
    pub fn forget(&self, ids: &[String]) {
        let known = self.ids().len();
        // `remove` returns how many ids are left, so 0 means that all are undone.
        let is_all = self.remove(ids) == 0 && known > MAX_NAMED;
        lock(&self.rows).iter().for_each(|rows| if is_all { rows.undo_all() } else { rows.undo(ids) });
    }

    /// Lets all ids run again, also those that only the broker knows.
    pub fn clear(&self) {
        self.remove(&self.all());
        lock(&self.rows).iter().for_each(Rows::undo_all);
    }

    /// Waits until the broker has all changes of its table of revokes, but at most for `limit`.
    pub async fn until_stored(&self, limit: Duration) {
        let storing = lock(&self.rows).as_ref().map(|rows| rows.until_stored(limit));
        if let Some(storing) = storing {
            storing.await;
        }
    }

    /// Revokes ids now, also those that are revoked already.
    pub(crate) fn revoke(&self, ids: &[String]) {
        let now = self.now();
        self.change_ids(|revoked| ids.iter().for_each(|id| _ = revoked.revoke(id, now)));
        // Writes their rows again if a recent undo by this worker may have deleted them.
        lock(&self.rows).iter().for_each(|rows| rows.redo(ids));
    }

    /// Removes ids, and tells `on_forget`. Returns how many revoked ids are left.
    fn remove(&self, ids: &[String]) -> usize {
        self.change_ids(|revoked| ids.iter().for_each(|id| revoked.remove(id)));
        let left = self.ids().len();
        lock(&self.on_forget).iter().filter(|_| !ids.is_empty()).for_each(|tell| tell(ids, left));
        left
    }

    pub(crate) fn on_forget(&self, tell: impl Fn(&[String], usize) + Send + Sync + 'static) {
        *lock(&self.on_forget) = Some(Box::new(tell));
    }

    pub fn contains(&self, id: &str) -> bool {
        self.ids().contains(id)
    }

    pub fn all(&self) -> Vec<String> {
        self.look_at_ids(false, |revoked| revoked.iter().map(|(id, _)| id.to_owned()).collect())
    }

    pub(crate) fn change_ids<T>(&self, change: impl FnOnce(&mut Revoked) -> T) -> T {
        self.look_at_ids(/* changes */ true, change)
    }

    /// Calls `look` with the revoked ids. Set `changes` if it may modify them without changing their number.
    pub(crate) fn look_at_ids<T>(&self, changes: bool, look: impl FnOnce(&mut Revoked) -> T) -> T {
        let mut ids = self.ids();
        let before = ids.len();
        let seen = look(&mut ids);
        if changes || ids.len() != before {
            self.any.fetch_or(!ids.is_empty(), Ordering::Release);
            drop(ids);
            self.id_changes.fetch_add(1, Ordering::Release);
        }
        seen
    }

    pub(crate) fn add_stamp(&self, header: &str, values: &[Value]) {
        self.add_stamps(values.iter().filter_map(json).map(|value| (header.to_owned(), value)));
    }

    /// Revokes all tasks with one of these stamps. The values are JSON.
    pub(crate) fn add_stamps(&self, added: impl IntoIterator<Item = (String, Bytes)>) {
        let mut stamps = self.stamps();
        let mut count: usize = stamps.values().map(HashSet::len).sum();
        for (header, value) in added {
            if header.len() > SIZE || value.len() > SIZE {
                tracing::warn!(target: log_target::REVOKES, "cannot revoke a stamp of more than {SIZE} bytes");
                continue;
            }
            if count >= STAMPS {
                tracing::warn!(target: log_target::REVOKES, "cannot revoke more stamps: the limit of {STAMPS} is reached");
                break;
            }
            count += usize::from(stamps.entry(header).or_default().insert(value));
        }
        drop(stamps);
        self.any.store(true, Ordering::Release);
        self.stamp_changes.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn stamps(&self) -> MutexGuard<'_, Stamps> {
        lock(&self.stamps)
    }
}

pub(crate) fn items(value: &Value) -> &[Value] {
    match value {
        Value::List(items) => items,
        value => std::slice::from_ref(value),
    }
}

pub(crate) fn json(value: &Value) -> Option<Bytes> {
    codec::encode(value, Serializer::Json, None).ok().map(|body| body.data)
}
