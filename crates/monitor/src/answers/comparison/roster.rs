//! What the history knows of workers besides their runs: their software, their queues, and their *changes*, which are
//! the times at which they joined, left or were lost.

use std::collections::{BTreeSet, HashMap};

use rusqlite::Connection;

use crate::history::timeline::{self, Change};
use crate::history::workers::{self, Description};

pub(super) struct Roster {
    /// By worker, the oldest first.
    changes: HashMap<String, Vec<Change>>,
    descriptions: HashMap<String, Description>,
}

impl Roster {
    pub(super) fn read(db: &Connection) -> rusqlite::Result<Self> {
        let mut changes = HashMap::<_, Vec<_>>::new();
        for change in timeline::changes(db, 0.0)?.into_iter().rev() {
            changes.entry(change.worker.clone()).or_default().push(change);
        }
        Ok(Roster { changes, descriptions: workers::descriptions(db)? })
    }

    /// The workers that are online, or were at some moment after `time`.
    pub(super) fn present_since(&self, time: f64) -> impl Iterator<Item = &str> {
        let is_present = move |last: &Change| last.kind == Change::JOINED || last.at >= time;
        let present = self.changes.iter().filter(move |(_, changes)| changes.last().is_some_and(is_present));
        present.map(|(name, _)| name.as_str())
    }

    /// The oldest first.
    pub(super) fn changes(&self, worker: &str) -> &[Change] {
        self.changes.get(worker).map_or(&[], Vec::as_slice)
    }

    /// A worker without changes counts as online, because the history deletes old joins.
    pub(super) fn is_online(&self, worker: &str) -> bool {
        self.changes(worker).last().is_none_or(|last| last.kind == Change::JOINED)
    }

    pub(super) fn software(&self, worker: &str) -> Option<&str> {
        self.descriptions.get(worker)?.software.as_deref()
    }

    pub(super) fn queues(&self, worker: &str) -> Option<&BTreeSet<String>> {
        self.descriptions.get(worker)?.queues.as_ref()
    }

    /// The queues of these workers, or `None` if one has not stated its own. Offline workers count only if none is
    /// online.
    pub(super) fn all_queues(&self, workers: &[&str]) -> Option<BTreeSet<String>> {
        let is_any_online = workers.iter().any(|name| self.is_online(name));
        let counted = workers.iter().filter(|name| !is_any_online || self.is_online(name));
        let queues: Option<Vec<_>> = counted.map(|name| self.queues(name)).collect();
        Some(queues?.into_iter().flatten().cloned().collect())
    }
}
