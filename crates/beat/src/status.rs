//! What a scheduler instance shows in health checks and metrics. An entry is a periodic task.

use std::collections::BTreeMap;
use std::sync::Mutex;

use celeriac_broker::lock::lock;

use crate::rows::Record;
use crate::time::Time;

/// The most entries that have metrics: a scheduler class may create any number.
const MAX_ENTRIES: usize = 20_000;

/// What an instance does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// It has no connection to the broker.
    #[default]
    Connecting,
    /// It waits to become the leader.
    Standby,
    /// It sends the tasks.
    Leader,
    /// It sends the tasks, and knows nothing of other instances.
    Standalone,
}

/// The metrics of an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EntryStatus {
    /// When it is due next.
    pub next: Option<Time>,
    /// All runs that were due up to this time are sent or skipped.
    pub after: Time,
    /// When its last run was sent.
    pub last: Option<Time>,
    /// How late that was, in microseconds.
    pub late: i64,
    /// The number of runs that were sent.
    pub runs: u64,
    /// The number of runs that were missed.
    pub missed: u64,
    pub is_paused: bool,
    /// Whether its last attempt has failed.
    pub is_failing: bool,
    /// Whether a newer instance defines the entry differently, and sends it in this one's place.
    pub is_superseded: bool,
}

impl EntryStatus {
    /// How late the next run is if it is overdue, else how late the last one was.
    pub fn lateness(&self, now: Time) -> i64 {
        self.next.filter(|_| !self.is_paused).map_or(0, |next| now.saturating_sub(next)).max(self.late)
    }
}

/// The role of an instance, and the entries of a leader by their names.
#[derive(Debug, Default)]
pub struct Status(Mutex<(Role, BTreeMap<String, EntryStatus>)>);

impl Status {
    pub fn role(&self) -> Role {
        lock(&self.0).0
    }

    /// Sets the role, and forgets the entries: only a leader knows them.
    pub fn set_role(&self, role: Role) {
        *lock(&self.0) = (role, BTreeMap::new());
    }

    /// The entries, in the order of their names.
    pub fn entries(&self) -> Vec<(String, EntryStatus)> {
        lock(&self.0).1.iter().map(|(name, entry)| (name.clone(), *entry)).collect()
    }

    /// Changes an entry, which is added if necessary.
    pub fn update(&self, name: &str, change: impl FnOnce(&mut EntryStatus)) {
        let entries = &mut lock(&self.0).1;
        if entries.len() < MAX_ENTRIES || entries.contains_key(name) {
            change(entries.entry(name.to_owned()).or_default());
        }
    }

    /// Copies an entry's record from the ledger into its metrics. Returns whether the entry has just been superseded.
    pub(crate) fn show(&self, record: &Record) -> bool {
        let Record { after, next, last, late, runs, missed, paused: is_paused, .. } = *record;
        let (is_failing, is_superseded, mut is_news) =
            (record.error.is_some(), record.superseded.is_some(), false);
        self.update(&record.name, |entry| {
            is_news = is_superseded && !entry.is_superseded;
            *entry =
                EntryStatus { after, next, last, late, runs, missed, is_paused, is_failing, is_superseded }
        });
        is_news
    }
}
