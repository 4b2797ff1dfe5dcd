//! Limits hold whatever Celery does, since its workers ignore them.

use std::collections::BTreeMap;

use super::{AFTERMATH, Count, Judge, PERMIT};
use crate::chaos::history::{Run, Span};

impl Judge<'_> {
    /// A holder that is frozen beyond its lease loses its permit.
    pub(super) fn overlaps_of_keys(&self) -> Count {
        let mut found = Vec::new();
        for runs in self.runs_by_key().values() {
            for (at, (call, run)) in runs.iter().enumerate() {
                let is_beside = |(other, earlier): &(usize, &Run)| {
                    run.start < self.span(*other, earlier).1
                        && ![run, earlier].iter().any(|run| self.was_silent(run, PERMIT))
                };
                found.extend(runs[..at].iter().any(is_beside).then_some(*call));
            }
        }
        found.into_iter().collect()
    }

    /// Whether it was dropped for a task of its key that had not ended when it was due.
    pub(super) fn is_duplicate(&self, number: usize) -> bool {
        let (call, Some(sent)) = (&self.deployment.calls[number], self.history.sending.get(&number)) else {
            return false;
        };
        let does_its_work = |other: usize, run: &Run| {
            let due = sent + call.countdown;
            self.history.death(run) + AFTERMATH > due
                && self.calm(run.life, Span(self.span(other, run).1, due)) < AFTERMATH
        };
        let mut equal =
            self.history.sending.keys().filter(|other| self.deployment.calls[**other].key == call.key);
        // A kill may come between its result and its errback.
        let is_revoked = self.history.state(number) == Some("REVOKED");
        (is_revoked || self.history.errors(number).any(|error| error == "TaskRevokedError"))
            && equal.any(|other| self.history.runs_of(*other).iter().any(|run| does_its_work(*other, run)))
    }

    /// In the order of their starts.
    pub(super) fn runs_by_key(&self) -> BTreeMap<usize, Vec<(usize, &Run)>> {
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for (&call, runs) in &self.history.runs {
            if let Some(key) = self.deployment.calls[call].key {
                keys.entry(key).or_default().extend(runs.iter().map(|run| (call, run)));
            }
        }
        keys.values_mut().for_each(|runs| runs.sort_by(|one, other| one.1.start.total_cmp(&other.1.start)));
        keys
    }
}
