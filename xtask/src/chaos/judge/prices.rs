//! The prices of the default's cures (`crates/worker/src/settings/cures.rs`). With the preset `celery`, none is allowed.

use super::Judge;
use crate::chaos::history::Run;

impl Judge<'_> {
    /// A worker that is silent for so long counts as dead. Its tasks may fail, or run twice.
    pub(super) fn has_met_verdict(&self, call: usize) -> bool {
        let is_silent = |run| self.was_silent(run, self.deployment.lost_after());
        !self.deployment.has_preset() && self.history.runs_of(call).iter().any(is_silent)
    }

    /// Whether a cure may keep this call from ending: its first run hangs, or its early return meets the lock of its
    /// own run, which has died with its worker.
    pub(super) fn pays_for_a_cure(&self, number: usize) -> bool {
        let Judge { deployment, history } = self;
        let (call, is_redis) = (&deployment.calls[number], deployment.reference_broker() == "redis");
        let is_awaited = deployment.confirms || deployment.settings.get("celeriac_lost_after").is_some();
        // Each play ends by killing Celery's workers, so a child that was killed before must not count.
        let is_killed =
            |run: &Run| history.death(run) >= history.lives[run.life].ended && self.is_cut_short(run);
        let is_returned = history.runs_of(number).iter().any(is_killed) || self.has_met_verdict(number);
        !deployment.has_preset()
            && (call.sticks && (is_redis || is_awaited) && !history.runs_of(number).is_empty()
                || is_redis && is_returned && history.locked.contains(&number))
    }
}
