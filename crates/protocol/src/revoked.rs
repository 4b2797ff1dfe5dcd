//! The ids of revoked tasks that a worker keeps.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use uuid::{Uuid, Variant, Version};

/// The maximum number of revoked ids that a worker keeps (`REVOKES_MAX` in `celery/worker/state.py`).
pub const REVOKES_MAX: usize = 50_000;
/// How long it keeps them, in seconds (`REVOKE_EXPIRES`).
pub const REVOKE_EXPIRES: f64 = 10_800.0;
/// The stamp that has the id of a task's workflow. A revoke of that id also revokes the task.
pub const WORKFLOW_STAMP: &str = "celeriac_workflow";
/// The reason that such a task gets as its result.
pub const WORKFLOW_REVOKED: &str = "workflow revoked";
/// The maximum length of an id in bytes. Celery's are UUIDs of 36.
const MAX_ID: usize = 1024;

/// Whether an id is a UUID with random bits. Unlike a name such as `nightly`, it stands for one call.
pub fn is_random_id(id: &str) -> bool {
    Uuid::try_parse(id).is_ok_and(|uuid| {
        uuid.get_variant() == Variant::RFC4122
            && matches!(uuid.get_version(), Some(Version::Random | Version::SortRand))
    })
}

/// The ids of revoked tasks, each with the time when it was revoked by our own wall clock.
///
/// Their number and age are limited; the oldest are removed first. Operations take O(log n) for each id that
/// they add or remove.
#[derive(Debug, Clone)]
pub struct Revoked {
    limit: usize,
    expires: f64,
    stamps: HashMap<Arc<str>, Stamp>,
    by_age: BTreeSet<(Stamp, Arc<str>)>,
    changes: u64,
    keeps_random_ids: bool,
    /// The time up to which ids were purged. Older ids are all exempt from expiry, so the next purge starts here.
    horizon: Stamp,
    on_leave: Option<OnLeave>,
}

#[derive(Clone)]
struct OnLeave(Arc<dyn Fn(&str) + Send + Sync>);

impl fmt::Debug for OnLeave {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("OnLeave")
    }
}

/// A time in seconds. The bits of floats that are finite and not negative have the same order as the floats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Stamp(u64);

impl Stamp {
    fn new(seconds: f64) -> Option<Self> {
        // `+ 0.0` makes a negative zero positive.
        (seconds.is_finite() && seconds >= 0.0).then(|| Stamp((seconds + 0.0).to_bits()))
    }

    fn seconds(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl Default for Revoked {
    /// Celery's limits.
    fn default() -> Self {
        Revoked::new(REVOKES_MAX, REVOKE_EXPIRES)
    }
}

impl Revoked {
    /// An empty set that keeps at most `limit` ids, for `expires` seconds each.
    pub fn new(limit: usize, expires: f64) -> Self {
        Revoked {
            limit,
            expires,
            stamps: HashMap::new(),
            by_age: BTreeSet::new(),
            changes: 0,
            keeps_random_ids: false,
            horizon: Stamp(0),
            on_leave: None,
        }
    }

    /// After this call, [random ids](is_random_id) do not expire. They are removed only when the set is full.
    pub fn keep_random_ids(&mut self) {
        self.keeps_random_ids = true;
    }

    /// Calls `callback` with each id that expires, or is evicted because the set is full.
    pub fn on_leave(&mut self, callback: impl Fn(&str) + Send + Sync + 'static) {
        self.on_leave = Some(OnLeave(Arc::new(callback)));
    }

    /// Whether the revoke of this id still holds after so many seconds.
    pub fn lasts(&self, id: &str, age: f64) -> bool {
        age < self.expires || self.never_expires(id)
    }

    /// Adds an id that is revoked now, in seconds since 1970. Returns whether it was added.
    ///
    /// A known id keeps its time, so that ids expire although peers repeat them to each other. An id is
    /// refused if it is empty or longer than 1 kB, if the time is invalid, or if the set is full and all
    /// others are newer.
    pub fn add(&mut self, id: &str, now: f64) -> bool {
        self.insert(id, now, now)
    }

    /// Like [`add`](Revoked::add), for an id that was revoked `age` seconds ago. An id that has expired is
    /// refused, as is an invalid age.
    pub fn add_aged(&mut self, id: &str, age: f64, now: f64) -> bool {
        age >= 0.0 && self.lasts(id, age) && self.insert(id, now - age, now)
    }

    /// Revokes an id now. A known id gets the new time.
    pub fn revoke(&mut self, id: &str, now: f64) -> bool {
        self.remove(id);
        self.add(id, now)
    }

    pub fn remove(&mut self, id: &str) {
        if let Some((id, stamp)) = self.stamps.remove_entry(id) {
            self.by_age.remove(&(stamp, id));
            self.changes += 1;
        }
    }

    pub fn contains(&self, id: &str) -> bool {
        self.stamps.contains_key(id)
    }

    /// The time when an id was revoked, in seconds since 1970.
    pub fn stamp(&self, id: &str) -> Option<f64> {
        self.stamps.get(id).map(|stamp| stamp.seconds())
    }

    /// How long an id is kept, in seconds.
    pub fn expires(&self) -> f64 {
        self.expires
    }

    pub fn len(&self) -> usize {
        self.stamps.len()
    }

    /// The number of additions and removals so far, by which a caller sees whether the set has changed.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    pub fn is_empty(&self) -> bool {
        self.stamps.is_empty()
    }

    pub fn purge(&mut self, now: f64) {
        let Some(end) = Stamp::new(now - self.expires) else { return };
        let old = self.since(self.horizon).take_while(|(stamp, _)| *stamp <= end);
        let expired: Vec<_> = old.map(|(_, id)| id).filter(|id| !self.never_expires(id)).cloned().collect();
        expired.iter().for_each(|id| self.evict(id));
        self.horizon = self.horizon.max(end);
    }

    /// The ids that Celery's worker would still keep, oldest first, for mingle. It omits the random ids that were older
    /// than `expires` at the last purge.
    pub fn recent(&self) -> impl Iterator<Item = &str> {
        self.since(self.horizon).map(|(_, id)| &**id)
    }

    /// The ids and their times, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&str, f64)> + ExactSizeIterator {
        self.by_age.iter().map(|(stamp, id)| (&**id, stamp.seconds()))
    }

    fn insert(&mut self, id: &str, stamp: f64, now: f64) -> bool {
        let Some(stamp) = Stamp::new(stamp) else { return false };
        self.purge(now);
        if id.is_empty() || id.len() > MAX_ID || self.contains(id) {
            return false;
        }
        let entry = (stamp, Arc::from(id));
        if self.len() >= self.limit && self.by_age.first().is_none_or(|oldest| entry < *oldest) {
            return false;
        }
        self.stamps.insert(entry.1.clone(), stamp);
        self.by_age.insert(entry);
        self.changes += 1;
        if !self.never_expires(id) {
            self.horizon = self.horizon.min(stamp);
        }
        if let Some((_, oldest)) = self.by_age.first().filter(|_| self.len() > self.limit).cloned() {
            self.evict(&oldest);
        }
        true
    }

    fn never_expires(&self, id: &str) -> bool {
        self.keeps_random_ids && is_random_id(id)
    }

    fn since(&self, start: Stamp) -> impl Iterator<Item = &(Stamp, Arc<str>)> {
        self.by_age.range((start, Arc::default())..)
    }

    fn evict(&mut self, id: &str) {
        self.on_leave.iter().for_each(|OnLeave(callback)| callback(id));
        self.remove(id);
    }
}
