//! The scheduler's jobs that have not ended. A *job* is a request as a child process gets it, and a *token* is its
//! number.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::timers::{Timer, Timers};
use crate::pool::job::{ChildId, Interrupt, Job, Token};

/// All jobs, and the order in which those without a child wait for one. Every token in `waiting` is also in `by_token`.
#[derive(Default)]
pub(super) struct Jobs {
    by_token: BTreeMap<Token, Assignment>,
    waiting: VecDeque<Token>,
}

/// A job, and the child that has it.
pub(super) struct Assignment {
    pub job: Job,
    pub child: Option<ChildId>,
    /// How long it is expected to run, if it is known to be short.
    pub expected: Option<Duration>,
    /// Its entries in the scheduler's timers, which are removed when the child no longer has the job.
    timers: Vec<(Instant, Timer)>,
}

impl Jobs {
    /// Adds a job, which waits behind all others.
    pub(super) fn submit(&mut self, token: Token, job: Job) {
        self.by_token.insert(token, Assignment { job, child: None, expected: None, timers: Vec::new() });
        self.waiting.push_back(token);
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<Job> {
        self.by_token.remove(&token).map(|assignment| assignment.job)
    }

    pub(super) fn discard_waiting(&mut self) -> Vec<Token> {
        let waiting: Vec<_> = self.waiting.drain(..).collect();
        for token in &waiting {
            self.by_token.remove(token);
        }
        waiting
    }

    pub(super) fn get_mut(&mut self, token: Token) -> Option<&mut Assignment> {
        self.by_token.get_mut(&token)
    }

    pub(super) fn child_of(&self, token: Token) -> Option<ChildId> {
        self.by_token.get(&token)?.child
    }

    /// The job that is next to get a child.
    pub(super) fn first_waiting(&mut self) -> Option<(Token, &mut Assignment)> {
        let token = *self.waiting.front()?;
        Some((token, self.by_token.get_mut(&token)?))
    }

    /// Ends the wait of the first job, which has got a child.
    pub(super) fn remove_first_waiting(&mut self) {
        self.waiting.pop_front();
    }

    /// A job waits before all others.
    pub(super) fn wait_first(&mut self, token: Token) {
        self.waiting.push_front(token);
    }

    /// A child no longer has a job. Returns how long the job was expected to run, if that was known to be short.
    pub(super) fn release(&mut self, token: Token, timers: &mut Timers) -> Option<Duration> {
        let assignment = self.by_token.get_mut(&token)?;
        assignment.child = None;
        for timer in assignment.timers.drain(..) {
            timers.remove(&timer);
        }
        assignment.expected
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.by_token.is_empty()
    }
}

impl Assignment {
    pub(super) fn interrupt_at(
        &mut self,
        token: Token,
        interrupt: Interrupt,
        at: Instant,
        timers: &mut Timers,
    ) {
        self.timers.push((at, Timer::Interrupt(token, interrupt)));
        timers.insert((at, Timer::Interrupt(token, interrupt)));
    }
}
