//! Judges a history by the rules that hold for any worker. This has no I/O.
//!
//! A rule leaves out what no worker can avoid, such as the end of a task whose process is killed. Otherwise Celery's
//! workers would break it in most replays, and so excuse everything.

mod ends;
mod items;
mod repeats;
mod slots;
#[cfg(test)]
mod tests;

use std::fmt;

use super::history::{History, NEVER, Run, Span};
use super::plan::{Deployment, Fault, Kind, Program, TIME_LIMIT, Target};

/// The default of `celeriac_lost_after`, in seconds.
pub const LOST_AFTER: f64 = 60.0;
/// The seconds after a task's return in which its worker stores, sends and acknowledges.
const AFTERMATH: f64 = 1.0;
/// The same where a task has to get the lock of a file to send the next one.
const LOCKED_AFTERMATH: f64 = 10.0;
/// The seconds after which recovery covers a task, with a margin.
const COVERED: f64 = 1.5;
/// The seconds after a fault in which a worker connects again.
const RECONNECT: f64 = 5.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    Lost,
    EarlyTwice,
    BesideItself,
    Repeated,
    WrongVerdict,
    WrongFailure,
    IdleSlot,
    Unfinished,
    NoResult,
    OverLimit,
    SkippedItem,
    RepeatedItems,
    Exit,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Violation {
    pub rule: Rule,
    pub call: Option<usize>,
    /// Whether it is a price in `docs/reference/defaults.md`.
    pub is_listed: bool,
}

/// What a violation of Celery's workers has to share with one that it excuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Symptom {
    rule: Rule,
    /// For a loss, whether the task is late, and who has sent it. A broker that loses data spares some kinds.
    loss: Option<(bool, &'static str)>,
}

pub struct Judge<'a> {
    pub deployment: &'a Deployment,
    pub history: &'a History,
}

impl Judge<'_> {
    /// All violations in a history that is complete.
    pub fn violations(&self) -> Vec<Violation> {
        let mut found = [self.losses(), self.repeats(), self.overlaps_of_keys(), self.idle_slots()].concat();
        found.extend((0..self.deployment.calls.len()).filter_map(|call| self.outcome(call)));
        found.extend(self.history.runs.keys().filter_map(|call| self.items(*call)));
        found.extend(self.exits().chain(self.coming_repeats()));
        found
    }

    pub fn symptom(&self, &Violation { rule, call, .. }: &Violation) -> Symptom {
        let loss = call.filter(|_| rule == Rule::Lost).map(|number| {
            let call = &self.deployment.calls[number];
            let sender = match call.after.len() {
                0 if self.history.runs_of(number).iter().all(|run| run.end == NEVER) => "the client",
                0 | 1 => "a task",
                _ => "a chord",
            };
            (call.is_late, sender)
        });
        Symptom { rule, loss }
    }

    fn is_tested(&self, life: usize) -> bool {
        self.deployment.workers[self.history.lives[life].worker].program == Program::Tested
    }

    /// The faults that hit a worker or its servers, each until the worker can be back.
    fn faults_of(&self, life: usize) -> impl Iterator<Item = (Fault, Span)> {
        let worker = self.history.lives[life].worker;
        let own = self.history.faults.iter().filter(move |(fault, _)| fault.reaches(worker));
        own.map(|(fault, span)| (*fault, Span(span.0, span.1 + RECONNECT)))
    }

    /// Those that keep it from its servers.
    fn outages_of(&self, life: usize) -> impl Iterator<Item = (Fault, Span)> {
        self.faults_of(life).filter(|(fault, _)| !ends_a_process(fault))
    }

    /// The seconds of a span in which a worker could reach its servers.
    fn calm(&self, life: usize, span: Span) -> f64 {
        span.without(self.outages_of(life).map(|(_, span)| span)).into_iter().map(Span::seconds).sum()
    }

    /// Whether its process was killed before the worker was done with it.
    fn is_cut_short(&self, run: &Run) -> bool {
        let death = self.history.death(run);
        let has_moved_on =
            || self.history.runs.values().flatten().any(|next| next.pid == run.pid && next.start > run.end);
        let may_await_lock = death < NEVER && self.deployment.broker == "sqlite" && !has_moved_on();
        let aftermath = if may_await_lock { LOCKED_AFTERMATH } else { AFTERMATH };
        death < NEVER && self.calm(run.life, Span(run.end, death)) < aftermath
    }

    /// For how long a run had its slot.
    fn span(&self, call: usize, run: &Run) -> Span {
        let limit = if self.deployment.calls[call].hangs { run.start + TIME_LIMIT } else { NEVER };
        let end = [run.end, run.paused, limit, self.history.death(run), self.history.lives[run.life].ended];
        Span(run.start, end.into_iter().fold(NEVER, f64::min))
    }

    /// Whether its worker was frozen or cut off for so many seconds, during the run or just before it.
    fn was_silent(&self, run: &Run, seconds: f64) -> bool {
        self.faults_of(run.life).any(|(fault, span)| {
            matches!((fault.kind, fault.target), (Kind::Freeze | Kind::Stall, Target::Worker(_)))
                && fault.seconds >= seconds
                && span.overlaps(Span(run.start, run.end.min(run.paused) + AFTERMATH))
        })
    }

    /// The runs that have sent the message of an attempt. The client has sent it if there are none.
    fn senders(&self, call: usize, attempt: usize) -> Vec<(usize, &Run)> {
        let returned = |call: usize, attempt: usize| {
            let runs = self.history.runs_of(call).iter();
            runs.filter(move |run| run.attempt == attempt && run.end < NEVER).map(move |run| (call, run))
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

fn ends_a_process(fault: &Fault) -> bool {
    let is_kill = matches!(fault.kind, Kind::Kill | Kind::KillChild | Kind::KillMessenger | Kind::KillMain);
    fault.kind == Kind::Deploy || is_kill && matches!(fault.target, Target::Worker(_))
}

impl Rule {
    fn of(self, call: usize) -> Violation {
        Violation { rule: self, call: Some(call), is_listed: false }
    }
}

impl Symptom {
    /// Celery's workers ignore limits, so it means nothing that they exceed one. Their checkpoints are celeriac's code.
    pub fn can_be_excused(self) -> bool {
        !matches!(self.rule, Rule::OverLimit | Rule::SkippedItem | Rule::RepeatedItems)
    }
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.rule)?;
        if let Some((is_late, sender)) = self.loss {
            write!(f, " ({}, from {sender})", if is_late { "late" } else { "early" })?;
        }
        Ok(())
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rule::Lost => "a task is lost",
            Rule::EarlyTwice => "an early task starts twice",
            Rule::BesideItself => "a late task runs beside itself",
            Rule::Repeated => "a late task runs again without a cause",
            Rule::WrongVerdict => "a task succeeds and counts as lost with its worker",
            Rule::WrongFailure => "a task succeeds and counts as failed",
            Rule::IdleSlot => "a slot idles beside a runnable task",
            Rule::Unfinished => "a task is left with the broker",
            Rule::NoResult => "a task has no outcome",
            Rule::OverLimit => "two tasks of one key run at once",
            Rule::SkippedItem => "a resumable task skips an item",
            Rule::RepeatedItems => "a resumable task repeats too many items",
            Rule::Exit => "a worker exits by itself, or not after SIGTERM",
        })
    }
}
