//! Every task runs and has its right outcome, and a worker ends when it is told to.

use super::{AFTERMATH, COVERED, Judge, LOST_AFTER, Rule, Violation};
use crate::chaos::history::{NEVER, Run, Span};
use crate::chaos::plan::{Kept, Kind, Target};

/// The seconds after SIGTERM and its last task in which a worker has to exit.
const EXIT: f64 = 20.0;
const WORKER_LOST: &str = "WorkerLostError";

impl Judge<'_> {
    /// The calls that have to run to their end, and have not.
    pub fn open_calls(&self) -> impl Iterator<Item = usize> {
        (0..self.deployment.calls.len()).filter(|call| self.is_owed(*call) && !self.is_over(*call))
    }

    /// A kill can lose an early task between its acknowledgement and its start: one for each slot that was between tasks.
    pub fn losses(&self) -> Vec<Violation> {
        let mut allowed = self.slots_killed_between_tasks();
        let judge = |call: usize| {
            // A sender that the broker delivers again sends it again.
            let mut sources = self.deployment.calls[call].after.clone().chain([call]);
            if let Some(left) = sources.rfind(|one| self.history.left.contains(one)) {
                return (!self.history.leased.contains(&left)).then(|| Rule::Unfinished.of(call));
            }
            let is_allowed = allowed > 0 && !self.deployment.calls[call].is_late;
            allowed -= usize::from(is_allowed);
            let mut parts = self.deployment.calls[call].after.clone();
            let is_listed = parts.len() > 1 && parts.any(|part| self.is_held_result_killed(part));
            (!is_allowed).then(|| Violation { is_listed, ..Rule::Lost.of(call) })
        };
        self.open_calls().filter_map(judge).collect()
    }

    pub(super) fn outcome(&self, number: usize) -> Option<Violation> {
        let (call, runs) = (&self.deployment.calls[number], self.history.runs_of(number));
        let state = self.history.states.get(&number).map(String::as_str);
        let has_failed = self.history.errbacks.contains_key(&number) || state == Some("FAILURE");
        if !runs.iter().all(|run| self.is_tested(run.life)) || self.is_duplicate(number) {
            return None;
        }
        if self.is_interrupted(number) {
            let is_covered = |run: &Run| run.end == NEVER && self.span(number, run).seconds() > COVERED;
            let needs_verdict = self.deployment.demands.verdicts && runs.iter().any(is_covered);
            return (needs_verdict && !has_failed).then(|| Rule::NoResult.of(number));
        }
        self.success(number).filter(|_| !self.has_failed_to_send(number))?;
        if has_failed && !call.after.clone().any(|before| self.history.errbacks.contains_key(&before)) {
            let is_listed = runs.iter().any(|run| self.was_silent(run, LOST_AFTER));
            let is_verdict = self.errors(number).any(|(error, _)| error == WORKER_LOST);
            let rule = if is_verdict { Rule::WrongVerdict } else { Rule::WrongFailure };
            return Some(Violation { is_listed, ..rule.of(number) });
        }
        let is_missing = call.result == Kept::Stored && state != Some("SUCCESS");
        (is_missing && !self.has_lost_results())
            .then(|| Violation { is_listed: self.is_held_result_killed(number), ..Rule::NoResult.of(number) })
    }

    /// Whether it returned while the store was down, and a kill or a task that hangs then took its process. Celery drops
    /// such a result at once.
    fn is_held_result_killed(&self, call: usize) -> bool {
        let Some(run) = self.success(call) else { return false };
        let hanging = self.history.runs.iter().filter(|(other, _)| self.deployment.calls[**other].hangs);
        let successors = hanging.flat_map(|(_, runs)| runs).filter(|next| next.pid == run.pid);
        successors.map(|next| next.start).chain([self.history.death(run)]).any(|taken| {
            self.history.faults.iter().any(|(fault, span)| {
                fault.target == Target::Store && [span.0, run.end, taken, span.1].is_sorted()
            })
        })
    }

    pub(super) fn exits(&self) -> impl Iterator<Item = Violation> {
        let is_wrong = |number: &usize| {
            let life = &self.history.lives[*number];
            let runs =
                self.history.runs.iter().flat_map(|(call, runs)| runs.iter().map(move |run| (*call, run)));
            let ends = runs.filter(|(_, run)| run.life == *number).map(|(call, run)| self.span(call, run).1);
            let has_crashed = life.stopped == NEVER && !life.is_killed;
            has_crashed || self.calm(*number, Span(ends.fold(life.stopped, f64::max), life.ended)) > EXIT
        };
        let lives = (0..self.history.lives.len()).filter(|life| self.is_tested(*life));
        lives.filter(is_wrong).map(|_| Violation { rule: Rule::Exit, call: None, is_listed: false })
    }

    fn success(&self, call: usize) -> Option<&Run> {
        let last = self.deployment.calls[call].retries;
        self.history.runs_of(call).iter().find(|run| run.attempt == last && run.end < NEVER)
    }

    /// Whether it is an early task whose process was killed.
    fn is_interrupted(&self, call: usize) -> bool {
        !self.deployment.calls[call].is_late
            && self.history.runs_of(call).iter().any(|run| self.is_cut_short(run))
    }

    fn errors(&self, call: usize) -> impl Iterator<Item = &(String, f64)> {
        self.history.errbacks.get(&call).into_iter().flatten()
    }

    /// kombu does not survive every outage of Redis, whatever its retry policy says. That is no matter of the worker.
    /// A stalled connection shows the error only afterwards.
    fn has_failed_to_send(&self, call: usize) -> bool {
        let faults = || self.history.runs_of(call).iter().flat_map(|run| self.outages_of(run.life));
        faults()
            .filter(|(fault, _)| {
                (fault.target == Target::Broker
                    || matches!(fault.kind, Kind::Drop | Kind::Cut) && self.deployment.broker == "redis")
                    && !self.deployment.demands.is_strict
            })
            .any(|(_, outage)| {
                let stalls =
                    faults().filter(|(fault, span)| fault.kind == Kind::Stall && span.overlaps(outage));
                let outage = Span(outage.0, stalls.map(|(_, span)| span.1).fold(outage.1, f64::max));
                self.errors(call).any(|(error, at)| error != WORKER_LOST && outage.overlaps(Span(*at, *at)))
            })
    }

    /// Celery's code deletes the size of a chord when it has sent the body, so no repeat of the parts sends that again.
    fn is_body_rolled_back(&self, body: usize) -> bool {
        let parts = self.deployment.calls[body].after.clone().filter_map(|part| self.success(part));
        let sent = parts.map(|run| run.end).fold(0.0, f64::max);
        self.history.faults.iter().any(|(fault, span)| {
            fault.kind == Kind::Rollback && Span(span.0, span.1 - fault.seconds).overlaps(Span(sent, sent))
        })
    }

    /// Celery's code fails a chord if its last part has been counted, and a server then fails before the body is sent.
    fn is_chord_cut_off(&self, body: usize) -> bool {
        let meets_outage = |run: &Run, at: f64| {
            let joining = Span(run.end, run.end + AFTERMATH);
            self.outages_of(run.life)
                .any(|(_, outage)| outage.overlaps(joining) && outage.overlaps(Span(at, at)))
        };
        let mut errors = self
            .errors(body)
            .filter(|(error, _)| error == "ChordError" && !self.deployment.demands.is_strict);
        errors.any(|(_, at)| {
            // A late part may run again afterwards.
            let before = self.senders(body, 0).into_iter().map(|(_, run)| run).filter(|run| run.end <= *at);
            before.max_by(|a, b| a.end.total_cmp(&b.end)).is_some_and(|last| meets_outage(last, *at))
        })
    }

    /// Whether the call got this error during an outage that a worker has met.
    fn has_failed_in_outage(&self, call: usize, name: &str) -> bool {
        let outages = || (0..self.history.lives.len()).flat_map(|life| self.outages_of(life));
        let mut errors = self.errors(call).filter(|(error, _)| error == name);
        !self.deployment.demands.is_strict
            && errors.any(|(_, at)| outages().any(|(_, outage)| outage.overlaps(Span(*at, *at))))
    }

    /// As in Celery, the time limit includes the wait for the store to take `STARTED`.
    fn has_timed_out_before_start(&self, call: usize) -> bool {
        self.deployment.settings["task_track_started"] == true
            && self.has_failed_in_outage(call, "TimeLimitExceeded")
    }

    /// Whether it was dropped for a task of its key that had not ended when it was due.
    fn is_duplicate(&self, number: usize) -> bool {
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
        let is_revoked = self.history.states.get(&number).is_some_and(|state| state == "REVOKED");
        (is_revoked || self.errors(number).any(|(error, _)| error == "TaskRevokedError"))
            && equal.any(|other| self.history.runs_of(*other).iter().any(|run| does_its_work(*other, run)))
    }

    fn is_over(&self, call: usize) -> bool {
        let has_hung = self.deployment.calls[call].hangs
            && (!self.history.runs_of(call).is_empty() || self.has_timed_out_before_start(call));
        has_hung
            || self.is_duplicate(call)
            || self.success(call).is_some()
            || self.is_interrupted(call)
            || self.has_failed_to_send(call)
    }

    fn is_owed(&self, number: usize) -> bool {
        let call = &self.deployment.calls[number];
        let deletes =
            |step: usize| self.deployment.steps[step].faults.iter().any(|one| one.kind == Kind::DeleteQueue);
        let is_deleted = (call.step..self.deployment.steps.len()).any(deletes);
        let goes_on = |before| {
            self.success(before).is_some()
                && !self.is_interrupted(before)
                && !self.history.errbacks.contains_key(&before)
        };
        let is_chord_lost = call.after.len() > 1
            && (self.has_lost_results()
                || self.is_chord_cut_off(number)
                || self.is_body_rolled_back(number)
                || self.deployment.broker == "redis" && self.has_failed_in_outage(number, "UnlockRejected"));
        let is_spared = !is_deleted || self.history.left.contains(&number);
        is_spared && !is_chord_lost && call.after.clone().all(goes_on)
    }

    pub(super) fn has_lost_results(&self) -> bool {
        self.deployment.faults().any(|fault| (fault.kind, fault.target) == (Kind::Rollback, Target::Store))
    }

    fn slots_killed_between_tasks(&self) -> usize {
        let runs = || self.history.runs.values().flatten();
        let turns_over = |life: usize, at: f64| {
            runs().any(|run| {
                run.life == life && [run.start, run.end].iter().any(|one| (at - one).abs() < AFTERMATH)
            })
        };
        let lives = self.history.lives.iter().enumerate();
        let killed = lives.filter(|(number, life)| life.is_killed && turns_over(*number, life.ended));
        let slots = killed.map(|(number, life)| {
            let busy = runs().filter(|run| {
                run.life == number
                    && run.end.min(run.paused) == NEVER
                    && self.history.death(run) == life.ended
            });
            self.deployment.workers[life.worker].concurrency.saturating_sub(busy.count())
        });
        slots.sum::<usize>() + self.history.killed.len()
    }
}
