//! Counts the harms of a play, and compares them with those of Celery's workers. This has no I/O.

mod harms;
mod items;
mod limits;
mod outcomes;
mod prices;
mod strict;
#[cfg(test)]
mod tests;
mod totals;
mod verdict;
mod waits;
mod writes;

use std::collections::BTreeMap;

pub use self::totals::{Pair, Totals};
pub use self::verdict::{Comparison, compare};
use super::history::{History, NEVER, Run, Span};
use super::plan::{Deployment, Fault, Kind, Program, TIME_LIMIT, Target};

/// The seconds after a task's return in which its worker stores, sends and acknowledges.
const AFTERMATH: f64 = 1.0;
/// The seconds of a permit's lease.
const PERMIT: f64 = 10.0;
/// The seconds after a fault in which a worker connects again.
pub const RECONNECT: f64 = 5.0;

/// `xtask/src/chaos/README.md` defines them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    Lost,
    LostLate,
    LostOrPending,
    BrokenWorkflow,
    Repeated,
    WrongFailure,
    NoResult,
    Wait,
    Exit,
    OtherState,
    OtherRuns,
    OtherErrbacks,
    OtherRedelivered,
    OtherOrder,
    OtherCensus,
    OverLimit,
    WrongItems,
    LostWrite,
}

impl Harm {
    /// Whether one case fails, whatever Celery does.
    fn is_absolute(self) -> bool {
        matches!(self, Harm::OverLimit | Harm::WrongItems | Harm::LostWrite)
    }

    /// Whether it counts differences from Celery's plays, so that a single one of those has none.
    fn is_deviation(self) -> bool {
        (Harm::OtherState..=Harm::OtherCensus).contains(&self)
    }
}

/// How much there is of a harm, and a call that shows it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Count {
    pub amount: usize,
    pub example: Option<usize>,
}

type Tally = BTreeMap<Harm, Count>;

pub struct Judge<'a> {
    pub deployment: &'a Deployment,
    pub history: &'a History,
}

impl FromIterator<usize> for Count {
    fn from_iter<T: IntoIterator<Item = usize>>(calls: T) -> Self {
        let mut calls = calls.into_iter().peekable();
        Count { example: calls.peek().copied(), amount: calls.count() }
    }
}

impl Judge<'_> {
    fn is_tested(&self, life: usize) -> bool {
        self.deployment.workers[self.history.lives[life].worker].program == Program::Tested
    }

    fn success(&self, call: usize) -> Option<&Run> {
        let last = self.deployment.calls[call].retries;
        self.history.runs_of(call).iter().find(|run| run.attempt == last && run.end < NEVER)
    }

    /// The faults that keep a worker from its servers, each until the worker can be back.
    fn outages_of(&self, life: usize) -> impl Iterator<Item = (Fault, Span)> {
        let worker = self.history.lives[life].worker;
        let own = self.history.faults.iter().filter(move |(fault, _)| fault.reaches(worker));
        own.filter(|(fault, _)| !fault.ends_a_process())
            .map(|(fault, span)| (*fault, Span(span.0, span.1 + RECONNECT)))
    }

    /// The seconds of a span in which a worker could reach its servers.
    fn calm(&self, life: usize, span: Span) -> f64 {
        span.without(self.outages_of(life).map(|(_, span)| span)).into_iter().map(Span::seconds).sum()
    }

    /// Whether its process was killed before the worker was done with it.
    fn is_cut_short(&self, run: &Run) -> bool {
        let death = self.history.death(run);
        death < NEVER && self.calm(run.life, Span(run.end, death)) < AFTERMATH
    }

    /// A kill can lose an early task between its acknowledgement and its start: one for each slot between two tasks.
    fn killed_starts(&self) -> usize {
        let Judge { deployment, history } = self;
        let killed =
            history.lives.iter().enumerate().filter(|(_, life)| life.is_killed && life.stopped == NEVER);
        let free = killed.map(|(number, life)| {
            let busy = history
                .runs_on(number)
                .filter(|(_, run)| run.end == NEVER && history.death(run) == life.ended);
            deployment.workers[life.worker].concurrency.saturating_sub(busy.count())
        });
        free.sum::<usize>() + history.killed.len()
    }

    /// For how long a run had its slot.
    fn span(&self, call: usize, run: &Run) -> Span {
        let limit = if self.deployment.calls[call].hangs { run.start + TIME_LIMIT } else { NEVER };
        let end = [run.end, run.paused, limit, self.history.death(run), self.history.lives[run.life].ended];
        Span(run.start, end.into_iter().fold(NEVER, f64::min))
    }

    /// Whether its worker was frozen or cut off for so many seconds, during the run or just before it.
    fn was_silent(&self, run: &Run, seconds: f64) -> bool {
        self.outages_of(run.life).any(|(fault, span)| {
            matches!((fault.kind, fault.target), (Kind::Freeze | Kind::Stall, Target::Worker(_)))
                && fault.seconds >= seconds
                && span.overlaps(Span(run.start, run.end.min(run.paused) + AFTERMATH))
        })
    }

    /// The runs that have sent the message of an attempt. The client has sent it if there are none.
    fn senders(&self, call: usize, attempt: usize) -> Vec<&Run> {
        let returned = |call: usize, attempt: usize| {
            self.history.runs_of(call).iter().filter(move |run| run.attempt == attempt && run.end < NEVER)
        };
        let calls = &self.deployment.calls;
        match attempt {
            0 => {
                calls[call].after.clone().flat_map(|before| returned(before, calls[before].retries)).collect()
            }
            _ => returned(call, attempt - 1).collect(),
        }
    }
}
