//! Which task has each unique key.

use std::collections::HashMap;

use super::entry::{Entry, Position};
use crate::exchange::{CONSTANTS, HoldState, Offer};

#[derive(Default)]
pub(super) struct Locks {
    pub(super) by_key: HashMap<String, Lock>,
    /// The last task of a key that has succeeded, and the end of its period.
    pub(super) successes: HashMap<String, (String, f64)>,
}

pub(super) struct Lock {
    pub(super) task_id: String,
    /// `None` while the task waits for its retry.
    pub(super) entry: Option<Position>,
    /// Until when the retry keeps the key.
    pub(super) kept: Option<f64>,
    /// Whether a worker has the retry. In its queue, it may have been purged.
    pub(super) is_held: bool,
}

impl Locks {
    pub(super) fn lock(&mut self, offer: &Offer, entry: Position) {
        self.unlock_retries(&offer.task_id);
        let lock = Lock { task_id: offer.task_id.clone(), entry: Some(entry), kept: None, is_held: false };
        self.by_key.insert(offer.keys.unique.clone(), lock);
    }

    pub(super) fn unlock(&mut self, entry: Position) {
        self.by_key.retain(|_, lock| lock.entry != Some(entry));
    }

    /// A retry with other arguments leaves its first key behind.
    fn unlock_retries(&mut self, task_id: &str) {
        self.by_key.retain(|_, lock| lock.task_id != task_id || lock.entry.is_some());
    }

    pub(super) fn note_retries(&mut self, retries: Vec<(String, f64)>, now: f64) {
        for (task_id, seconds) in retries {
            for lock in self.by_key.values_mut().filter(|lock| lock.task_id == task_id) {
                (lock.kept, lock.is_held) = (Some(now + seconds), true);
            }
        }
    }

    /// An entry is deleted.
    pub(super) fn end(
        &mut self,
        position: Position,
        entry: &Entry,
        started: f64,
        state: HoldState,
        now: f64,
    ) {
        let Offer { task_id, keys, .. } = &entry.offer;
        if state == HoldState::Retried {
            // The worker that has received the retry may have been faster.
            for lock in self.by_key.values_mut().filter(|lock| lock.entry == Some(position)) {
                (lock.entry, lock.kept) = (None, lock.kept.or(Some(now + CONSTANTS.retry_gap)));
            }
            return;
        }
        if state == HoldState::Succeeded && (keys.period > 0.0 || entry.is_followed) {
            let ends = if keys.period > 0.0 { started + keys.period } else { f64::MIN };
            self.successes.insert(keys.unique.clone(), (task_id.clone(), ends));
        }
        self.unlock_retries(task_id);
        self.unlock(position);
    }
}
