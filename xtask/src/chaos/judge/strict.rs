//! A strict scenario has no play of Celery's to go by, so this says what its faults may do. None of it applies to seeds.

use super::{AFTERMATH, Judge, PERMIT};
use crate::chaos::history::{NEVER, Run, Span};
use crate::chaos::plan::Kind;

/// The seconds after which recovery covers a task, with a margin.
const COVERED: f64 = 1.5;
/// The seconds before its fault whose acknowledgements a broker may forget.
const FORGOTTEN: f64 = 10.0;

impl Judge<'_> {
    /// Whether a call has gone with its queue, or with the process of an early task.
    pub(super) fn is_waived(&self, number: usize) -> bool {
        let Judge { deployment, history } = self;
        let is_deleted = deployment.faults().any(|fault| fault.kind == Kind::DeleteQueue)
            && !history.left.contains(&number)
            && history.runs_of(number).is_empty();
        let is_killed = |call: usize| {
            !deployment.calls[call].is_late && history.runs_of(call).iter().any(|run| self.is_cut_short(run))
        };
        let mut sources = deployment.calls[number].after.clone().chain([number]);
        deployment.demands.is_strict && (is_deleted || sources.any(is_killed))
    }

    pub(super) fn may_repeat(&self, number: usize, first: &Run, second: &Run) -> bool {
        let (call, demands) = (&self.deployment.calls[number], &self.deployment.demands);
        let span = self.span(number, first);
        let meets_outage =
            |run: &Run, span| self.outages_of(run.life).any(|(_, outage)| outage.overlaps(span));
        // The confirmation of a send may be lost, and a chord's body is sent again if its sender dies.
        let is_sent_twice = self.senders(number, second.attempt).into_iter().any(|run| {
            meets_outage(run, Span(run.end, run.end + AFTERMATH))
                || call.is_late && call.after.len() > 1 && self.is_cut_short(run)
        });
        let meets_restart = |time: f64| {
            self.deployment.reference_broker() == "redis"
                && self.outages_of(first.life).any(|(fault, outage)| {
                    let is_new = matches!(fault.kind, Kind::Restart | Kind::Kill) || fault.replaces_broker();
                    is_new && (outage.0 - time).abs() < AFTERMATH
                })
        };
        // A worker cannot tell whether the new server has what the task has sent to the old one.
        let is_provisional = meets_restart(span.1);
        let is_disturbed = !demands.once && meets_outage(first, Span(span.0, span.1 + FORGOTTEN));
        let has_cause = match second.start < span.1 {
            true => call.key.is_some() && [first, second].iter().any(|run| self.was_silent(run, PERMIT)),
            false => self.is_cut_short(first) || is_provisional || is_disturbed,
        };
        // A Redis that goes down may take the acknowledgement of an early task with it.
        let is_unacknowledged =
            self.deployment.broker == "redis" && !call.is_late && meets_restart(first.start);
        demands.is_strict && (is_sent_twice || is_unacknowledged || call.is_late && has_cause)
    }

    pub(super) fn lacks_verdict(&self, call: usize) -> bool {
        let is_covered = |run: &Run| run.end == NEVER && self.span(call, run).seconds() > COVERED;
        let needs_one =
            !self.deployment.calls[call].is_late && self.history.runs_of(call).iter().any(is_covered);
        self.deployment.demands.verdicts && needs_one && !self.has_failed(call)
    }
}
