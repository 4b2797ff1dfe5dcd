//! Counts what is lost, repeated or wrongly failed, in the same way for either worker.

use super::{Count, Harm, Judge, Tally};
use crate::chaos::history::{NEVER, Run, Span};
use crate::chaos::plan::{Handoff, Kept};

/// The seconds after SIGTERM and its last task in which a worker has to exit.
const EXIT: f64 = 20.0;

impl Judge<'_> {
    /// The calls that were sent and have not ended. Of a broken workflow, only the first missing call is among them.
    pub fn open_calls(&self) -> impl Iterator<Item = usize> {
        let mut waived = if self.deployment.demands.is_strict { self.killed_starts() } else { 0 };
        let open = (0..self.deployment.calls.len()).filter(|number| {
            let call = &self.deployment.calls[*number];
            let has_ended = self.success(*number).is_some()
                || call.hangs && !self.history.runs_of(*number).is_empty()
                || call.is_cancelled() && self.history.state(*number) == Some("REVOKED")
                || self.is_duplicate(*number);
            let is_sent = call.after.clone().all(|before| self.success(before).is_some());
            is_sent
                && !has_ended
                && !call.is_distant()
                && !self.is_waived(*number)
                && !self.pays_for_a_cure(*number)
        });
        open.filter(move |call| {
            let is_waived =
                waived > 0 && !self.deployment.calls[*call].is_late && !self.history.left.contains(call);
            waived -= usize::from(is_waived);
            !is_waived
        })
    }

    pub(super) fn harms(&self) -> Tally {
        let (deployment, all) = (self.deployment, 0..self.deployment.calls.len());
        let is_lost = |call: &usize| !self.is_with_broker(*call);
        let is_successor = |call: &usize| !deployment.calls[*call].after.is_empty();
        let is_safe = |number: &usize| {
            let call = &deployment.calls[*number];
            call.is_late && call.retries == 0 && !is_successor(number)
        };
        let heard = all.clone().filter(|call| !self.has_met_verdict(*call));
        Tally::from([
            (Harm::Lost, self.open_calls().filter(is_lost).collect()),
            (Harm::LostLate, self.open_calls().filter(is_lost).filter(is_safe).collect()),
            (Harm::LostOrPending, self.open_calls().collect()),
            (Harm::BrokenWorkflow, self.open_calls().filter(is_lost).filter(is_successor).collect()),
            (Harm::Repeated, heard.clone().flat_map(|call| vec![call; self.repeats(call)]).collect()),
            (Harm::WrongFailure, heard.clone().filter(|call| self.has_failed_wrongly(*call)).collect()),
            (
                Harm::NoResult,
                heard.filter(|call| self.lacks_result(*call) || self.lacks_verdict(*call)).collect(),
            ),
            (Harm::Wait, self.longest_wait(|_| true)),
            (Harm::Exit, Count { amount: self.wrong_exits(), example: None }),
            (Harm::OverLimit, self.overlaps_of_keys()),
            (Harm::WrongItems, all.filter(|call| self.has_wrong_items(*call)).collect()),
            (Harm::LostWrite, self.lost_writes()),
        ])
    }

    /// A sender that the broker delivers again sends its successor again.
    pub(super) fn is_with_broker(&self, call: usize) -> bool {
        self.deployment.calls[call].after.clone().chain([call]).any(|one| self.history.left.contains(&one))
    }

    /// The starts beyond one for each time that it was sent. A message that the broker still has would start again.
    fn repeats(&self, number: usize) -> usize {
        let (call, runs) = (&self.deployment.calls[number], self.history.runs_of(number));
        let of_attempt = |attempt: usize| {
            let runs: Vec<_> = runs.iter().filter(|run| run.attempt == attempt).collect();
            let needs_another =
                |run: &Run| run.paused < NEVER || call.is_late && run.end == NEVER && self.is_cut_short(run);
            let again = runs
                .windows(2)
                .filter(|pair| !needs_another(pair[0]) && !self.may_repeat(number, pair[0], pair[1]));
            let senders = if attempt == 0 { call.after.len() } else { 1 };
            again.count().saturating_sub(self.senders(number, attempt).len().saturating_sub(senders))
        };
        let is_coming = self.success(number).is_some() && self.history.left.contains(&number);
        (0..=call.retries).map(of_attempt).sum::<usize>() + usize::from(is_coming)
    }

    pub(super) fn has_failed(&self, call: usize) -> bool {
        self.history.errbacks.contains_key(&call) || self.history.state(call) == Some("FAILURE")
    }

    fn has_failed_wrongly(&self, call: usize) -> bool {
        self.success(call).is_some_and(|run| !self.is_cut_short(run))
            && self.has_failed(call)
            && self.deployment.calls[call].handoff != Handoff::Errback
            && !self.is_duplicate(call)
    }

    pub(super) fn lacks_result(&self, call: usize) -> bool {
        let is_due = self.deployment.calls[call].result == Kept::Stored && self.success(call).is_some();
        is_due
            && self.history.state(call) != Some(self.deployment.calls[call].final_state())
            && !self.is_waived(call)
            && !self.is_duplicate(call)
    }

    /// The workers that exit by themselves, or not after SIGTERM.
    fn wrong_exits(&self) -> usize {
        let is_wrong = |number: &usize| {
            let life = &self.history.lives[*number];
            let ends = self.history.runs_on(*number).map(|(call, run)| self.span(call, run).1);
            let has_crashed = life.stopped == NEVER && !life.is_killed;
            has_crashed || self.calm(*number, Span(ends.fold(life.stopped, f64::max), life.ended)) > EXIT
        };
        (0..self.history.lives.len()).filter(|life| self.is_tested(*life)).filter(is_wrong).count()
    }
}
