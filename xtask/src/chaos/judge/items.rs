//! A resumable task skips no item, and repeats only what a kill has cost it.

use super::Judge;
use crate::chaos::history::{NEVER, Run, Span};
use crate::chaos::plan::{ITEM, Kind, Target};

/// The seconds of work that a kill may repeat.
const REPEATED: f64 = 5.0;

impl Judge<'_> {
    pub(super) fn has_wrong_items(&self, call: usize) -> bool {
        let all = self.history.runs_of(call);
        let runs: Vec<_> = all.iter().filter(|run| !run.items.is_empty()).collect();
        let is_done = |item| runs.iter().any(|run| run.items.contains(&item));
        let has_returned = !runs.is_empty() && all.iter().any(|run| run.end < NEVER);
        let skips = has_returned && !(0..self.deployment.calls[call].items).all(is_done);
        let repeats = runs.windows(2).any(|pair| self.repeats_items(call, pair[0], pair[1]));
        let has_lost_checkpoints = self
            .deployment
            .faults()
            .any(|fault| (fault.kind, fault.target) == (Kind::Rollback, Target::Store));
        skips || repeats && !has_lost_checkpoints
    }

    /// A task that has succeeded has no checkpoints, and one that is cut off from its store writes none.
    fn repeats_items(&self, call: usize, first: &Run, second: &Run) -> bool {
        let (span, last) = (self.span(call, first), self.deployment.calls[call].retries);
        let is_alone = self.history.runs_of(call).iter().all(|other| {
            let has_succeeded = other.attempt == last && other.end < second.start;
            let is_one = std::ptr::eq(other, first) || std::ptr::eq(other, second);
            !has_succeeded && (is_one || !self.span(call, other).overlaps(Span(span.0, second.start)))
        });
        let allowed = match first.paused {
            NEVER if self.outages_of(first.life).any(|(_, outage)| outage.overlaps(span)) => return false,
            NEVER if first.end == NEVER => REPEATED,
            _ => 0.0,
        };
        let repeated = second.items.iter().filter(|item| first.items.last() >= Some(item)).count();
        is_alone && span.1 < second.start && repeated as f64 * ITEM > allowed
    }
}
