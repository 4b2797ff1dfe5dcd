//! While its worker lives, a task that has ended loses nothing: neither its result, nor a message that its end sends.

use std::collections::BTreeSet;

use super::{AFTERMATH, Count, Judge};
use crate::chaos::history::{NEVER, Run, Span};
use crate::chaos::plan::{Kind, LimitStore, Program, Target};

impl Judge<'_> {
    /// The calls that lack their result, or were never sent.
    pub(super) fn lost_writes(&self) -> Count {
        if self.deployment.has_preset() {
            return Count::default();
        }
        let calls = &self.deployment.calls;
        let lacks_result = |call: &usize| {
            self.lacks_result(*call) && self.owes(*call, calls[*call].retries, &[Target::Store])
        };
        // From outside, a message that a kill has cost its receiver looks as if it was never sent.
        let (late, early): (Vec<_>, Vec<_>) =
            self.open_calls().filter(|call| self.lacks_message(*call)).partition(|call| calls[*call].is_late);
        let unsent = late.into_iter().chain(early.into_iter().skip(self.killed_starts()));
        BTreeSet::from_iter((0..calls.len()).filter(lacks_result).chain(unsent)).into_iter().collect()
    }

    /// Whether a task owes the message of this open call's next attempt, and nobody has it.
    fn lacks_message(&self, number: usize) -> bool {
        let (calls, runs) = (&self.deployment.calls, self.history.runs_of(number));
        let mut before = calls[number].after.clone();
        let is_owed = match runs.iter().map(|run| run.attempt).max() {
            Some(attempt) => self.owes(number, attempt, &[Target::Broker]),
            None if before.len() == 1 => {
                before.all(|step| self.owes(step, calls[step].retries, &[Target::Broker]))
            }
            // The store counts the parts of a chord. The chord of a worker that has counted as dead stays failed.
            None => {
                !before.is_empty()
                    && before.all(|part| {
                        self.owes(part, calls[part].retries, &[Target::Broker, Target::Store])
                            && !self.has_met_verdict(part)
                    })
            }
        };
        is_owed && !self.is_with_broker(number) && !self.may_be_lost_later(number)
    }

    /// Whether an attempt has ended on a worker that lives, and these servers have kept what they confirmed then.
    fn owes(&self, call: usize, attempt: usize, servers: &[Target]) -> bool {
        let mut ended =
            self.history.runs_of(call).iter().filter(|run| run.attempt == attempt && run.end < NEVER);
        ended.any(|run| {
            self.is_survivor(run.life) && !self.is_cut_short(run) && !self.meets_data_loss(run, servers)
        })
    }

    /// Whether a tested worker has lived until the end of the play. Celery's are killed then, so they owe nothing.
    fn is_survivor(&self, number: usize) -> bool {
        let lives = &self.history.lives;
        let is_replaced = lives[number + 1..].iter().any(|later| later.worker == lives[number].worker);
        self.is_tested(number) && !lives[number].is_killed && !is_replaced
    }

    fn meets_data_loss(&self, run: &Run, servers: &[Target]) -> bool {
        self.history.faults.iter().any(|(fault, span)| {
            fault.kind == Kind::Rollback
                && servers.contains(&fault.target)
                && span.overlaps(Span(run.end, run.end + AFTERMATH))
        })
    }

    /// Whether others may lose its message after it was sent: a policy, a limit store's replica that lags, or a worker
    /// of Celery's that meets a fault.
    fn may_be_lost_later(&self, number: usize) -> bool {
        let (deployment, call) = (self.deployment, &self.deployment.calls[number]);
        deployment.policy.is_some() && call.queue == 0
            || call.key.is_some() && deployment.limits == Some(LimitStore::Sentinels)
            || deployment
                .hits()
                .any(|(_, worker)| worker.program != Program::Tested && worker.queues.contains(&call.queue))
    }
}
