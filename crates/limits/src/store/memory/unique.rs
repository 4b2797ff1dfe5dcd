//! Whether another task does the work of a call. `sqlite/unique.rs` has the same rules, and those for faults.

use super::State;
use super::entry::Position;
use super::locks::Lock;
use crate::exchange::{CONSTANTS, Offer, Verdict};

impl State {
    /// The verdict on an offer that is not to be stored now.
    pub(super) fn judge(&mut self, offer: &Offer) -> Option<Verdict> {
        let is_other = |id: &String| *id != offer.task_id && Some(id) != offer.parent.as_ref();
        let (holder, came) = (self.holder(offer), self.now - offer.age);
        if holder.as_ref().is_some_and(|(task_id, _)| !is_other(task_id)) {
            return None;
        }
        if let Some((last, ends)) = self.locks.successes.get(&offer.keys.unique)
            && (offer.follows.as_ref() == Some(last) || offer.keys.period > 0.0 && *ends > came)
            && is_other(last)
        {
            return Some(Verdict::Duplicate(last.clone()));
        }
        let (task_id, position) = holder?;
        let entry = position.and_then(|position| self.entries.get_mut(&position));
        if offer.overrides.as_ref() == Some(&task_id) {
            // Its period counts if it has succeeded, which its worker is about to say.
            let is_open = offer.age < CONSTANTS.lease && entry.is_some_and(|entry| entry.is_in_period(came));
            return is_open.then_some(Verdict::Doubtful(task_id));
        }
        let Some(entry) = entry else {
            if self.locks.by_key.get(&offer.keys.unique)?.is_held {
                return Some(Verdict::Duplicate(task_id));
            }
            return (offer.age < CONSTANTS.retry_gap).then_some(Verdict::Doubtful(task_id));
        };
        let soon = self.now + offer.expires_in.unwrap_or(f64::MAX).min(CONSTANTS.retry_gap - offer.age);
        let will_run = entry.permit.is_none() && entry.expires.is_none_or(|expires| expires >= soon);
        if will_run || offer.follows.as_ref() == Some(&task_id) {
            return Some(Verdict::Duplicate(task_id));
        }
        entry.is_followed = true;
        Some(Verdict::Running(task_id))
    }

    /// The id of the task that has the key of an offer, and its entry unless it waits for its retry.
    fn holder(&self, offer: &Offer) -> Option<(String, Option<Position>)> {
        let (unique, now) = (&offer.keys.unique, self.now);
        let is_valid = |lock: &&Lock| match lock.entry.and_then(|position| self.entries.get(&position)) {
            Some(entry) => entry.permit.is_some() || entry.expires.is_none_or(|expires| expires > now),
            None => lock.kept > Some(now),
        };
        if let Some(lock) = self.locks.by_key.get(unique).filter(is_valid) {
            return Some((lock.task_id.clone(), lock.entry));
        }
        let (position, runner, _) =
            self.running().find(|(_, entry, _)| entry.offer.keys.unique == *unique)?;
        runner.is_in_period(now - offer.age).then(|| (runner.offer.task_id.clone(), Some(position)))
    }
}
