//! The jobs that one child has, and how far it is with them. A *job* is a request as a child gets it, a *token* is its
//! number, and an *answer* is the outcome that the child reports.
//!
//! A child runs its jobs in order and counts on its page how many it has begun (`host/page.rs`). Jobs behind a long one are
//! *recalled* in two steps:
//!
//! 1. The page tells the child from which job on it should give its jobs back.
//! 2. If the child still runs the same job [`FIRST_CHECK`] later, it is certain to see that before it begins another one.
//!    So the jobs are given to other children without an answer from this one, which may be in C code, where it cannot answer.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::jobs::Jobs;
use super::timers::{Timer, Timers};
use crate::pool::job::{ChildId, Token};

/// The jobs of a child are expected to take this long at most, unless it has only one.
pub(super) const LOOKAHEAD: Duration = Duration::from_millis(5);
/// How soon the page of a child is checked for the start of a job that is not known to be short. Short jobs are usually
/// answered before their child's page is checked.
pub(super) const FIRST_CHECK: Duration = Duration::from_millis(1);
/// The longest time between two checks of a child that has jobs to start.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct ChildQueue {
    /// Its slot in the pool, from 0. Slots are reused.
    pub slot: u32,
    /// It runs all of its jobs at once.
    is_shared: bool,
    /// It has started and can take jobs.
    pub is_up: bool,
    /// When it came up, if it has.
    pub up_since: Instant,
    /// It exits after its last job, and gets no more.
    pub is_retiring: bool,
    /// The pool has told it to end, so its end is no failure.
    pub is_dismissed: bool,
    /// It is killed because it has not come up in time.
    pub has_timed_out: bool,
    /// Its socket was full a moment ago.
    pub is_blocked: bool,
    /// It seems to run a job that is not short.
    is_slow: bool,
    /// The jobs that it has not answered, in the order in which it runs them.
    pub jobs: VecDeque<Token>,
    /// The job that may wait for its early acknowledgement before it starts: the child was idle, and is in no burst of
    /// short jobs.
    pub may_await_ack: Option<Token>,
    /// How many of its jobs are known to have started, from the first on.
    started: usize,
    /// How long its jobs are expected to take.
    pub expected: Duration,
    answered: u64,
    /// When it last answered, or got something to do when it was idle.
    pub last_active: Instant,
    next_check: Option<Instant>,
    last_check: Instant,
    /// The job that ran at the last check.
    running: Option<Token>,
    /// The recall that is under way. The child gets no jobs until it is over.
    recall: Option<Recall>,
}

struct Recall {
    /// This job and those behind it.
    first: Token,
    /// The job that ran at that time.
    running: Token,
    at: Instant,
}

pub(super) struct Progress {
    /// Jobs that were not known to have started.
    pub started: Vec<Token>,
    /// Jobs that this child is certain not to run.
    pub reclaimed: Vec<Token>,
}

impl ChildQueue {
    pub(super) fn new(slot: u32, is_shared: bool, now: Instant) -> Self {
        ChildQueue {
            slot,
            is_shared,
            is_up: false,
            up_since: now,
            is_retiring: false,
            is_dismissed: false,
            has_timed_out: false,
            is_blocked: false,
            is_slow: false,
            jobs: VecDeque::new(),
            may_await_ack: None,
            started: 0,
            expected: Duration::ZERO,
            answered: 0,
            last_active: now,
            next_check: None,
            last_check: now,
            running: None,
            recall: None,
        }
    }

    /// Notes that the pool has told the child to end after its last job.
    pub(super) fn dismiss(&mut self) {
        (self.is_retiring, self.is_dismissed) = (true, true);
    }

    pub(super) fn has_answered(&self) -> bool {
        self.answered > 0
    }

    /// Whether it can take another job; `expected` is how long that runs if it is known to be short. `limit` is for a child
    /// that runs all of its jobs at once.
    pub(super) fn has_room(&self, expected: Option<Duration>, limit: usize) -> bool {
        let is_open = self.is_up && !self.is_retiring && !self.is_blocked && self.recall.is_none();
        if self.is_shared {
            return is_open && self.jobs.len() < limit;
        }
        let fits = expected.is_some_and(|expected| !self.is_slow && self.expected + expected <= LOOKAHEAD);
        is_open && (self.jobs.is_empty() || fits)
    }

    pub(super) fn push(&mut self, token: Token, expected: Option<Duration>, now: Instant) {
        if self.jobs.is_empty() {
            let has_time = expected.is_none() || self.last_active + LOOKAHEAD <= now;
            self.may_await_ack = (has_time && !self.is_shared).then_some(token);
            self.last_active = now;
            self.is_slow = expected.is_none();
        }
        self.jobs.push_back(token);
        self.expected += expected.unwrap_or(LOOKAHEAD);
    }

    /// Removes a job and its timers. Returns false if the child does not have it.
    pub(super) fn remove(&mut self, token: Token, jobs: &mut Jobs, timers: &mut Timers) -> bool {
        let Some(place) = self.jobs.iter().position(|job| *job == token) else { return false };
        self.jobs.remove(place);
        self.started -= usize::from(place < self.started);
        let expected = jobs.release(token, timers).unwrap_or(LOOKAHEAD);
        self.expected = self.expected.saturating_sub(expected);
        true
    }

    /// It has answered a job, which has been removed.
    pub(super) fn answered(&mut self, token: Token, now: Instant) {
        self.answered += 1;
        self.is_slow = false;
        self.last_active = now;
        self.recall.take_if(|recall| recall.first == token); // it ran the job before it saw the recall
    }

    /// How many of its unanswered jobs the child has begun. `begun` is the count on its page, of all jobs since its
    /// start.
    pub(super) fn begun_since_last_answer(&self, begun: u64) -> usize {
        usize::try_from(begun.saturating_sub(self.answered)).unwrap_or(usize::MAX)
    }

    /// Notes what its page shows: the job that runs, and how many it has begun since its start.
    pub(super) fn progressed(&mut self, running: Option<Token>, begun: u64, now: Instant) -> Progress {
        self.last_check = now;
        self.running = running;
        self.is_slow |= self.last_active + LOOKAHEAD <= now;
        // The child writes the running job first and the count second. If the count lags, the running job has still
        // begun.
        let place = running.and_then(|token| self.jobs.iter().position(|job| *job == token));
        let counted = self.begun_since_last_answer(begun);
        let begun = counted.max(place.map_or(0, |place| place + 1)).min(self.jobs.len());
        let started = self.jobs.iter().copied().take(begun).skip(self.started).collect();
        self.started = self.started.max(begun);
        // The recall is void if the child began its first job before it saw the recall.
        self.recall.take_if(|recall| self.jobs.iter().take(begun).any(|token| *token == recall.first));
        // Step 2 of a recall.
        let is_certain = self
            .recall
            .as_ref()
            .is_some_and(|recall| running == Some(recall.running) && recall.at + FIRST_CHECK <= now);
        let waiting = self.jobs.iter().copied().skip(self.started);
        Progress { started, reclaimed: waiting.filter(|_| is_certain).collect() }
    }

    /// Whether jobs wait behind a long one, and have not been recalled.
    pub(super) fn has_stuck_jobs(&self) -> bool {
        // A first job that has not started is not stuck: its child only waits for a processor.
        self.is_slow && self.jobs.len() > self.started.max(1) && self.recall.is_none()
    }

    /// Begins to take back the jobs behind the one that runs, and returns the first of them.
    pub(super) fn recall(&mut self, now: Instant) -> Option<Token> {
        let (first, running) = (*self.jobs.get(self.started)?, self.running?);
        self.recall = Some(Recall { first, running, at: now });
        Some(first)
    }

    /// It has given back the jobs that were recalled.
    pub(super) fn recall_is_over(&mut self) {
        self.recall = None;
    }

    /// Sets a timer for the next check while it has jobs that are not known to have started.
    pub(super) fn schedule_check(&mut self, id: ChildId, timers: &mut Timers) {
        if self.is_shared || self.jobs.len() <= self.started {
            return;
        }
        let at = self.check_at();
        if self.next_check.is_none_or(|next| at < next) {
            if let Some(next) = self.next_check.replace(at) {
                timers.remove(&(next, Timer::CheckProgress(id)));
            }
            timers.insert((at, Timer::CheckProgress(id)));
        }
    }

    /// The timer of the check is due. Returns false, and sets the timer again, if the child has been active meanwhile.
    pub(super) fn is_check_due(&mut self, id: ChildId, timers: &mut Timers, now: Instant) -> bool {
        self.next_check = None;
        if self.check_at() > now {
            self.schedule_check(id, timers);
            return false;
        }
        // A slow child gets no further job, since those that it has may be recalled after this check.
        self.is_slow |= self.last_active + LOOKAHEAD <= now;
        self.jobs.len() > self.started
    }

    /// When its page may show something new: soon after it was active, then less and less often.
    fn check_at(&self) -> Instant {
        let (from, first) = match &self.recall {
            Some(recall) => (recall.at, FIRST_CHECK),
            None if self.is_slow => (self.last_active, FIRST_CHECK),
            None => (self.last_active, LOOKAHEAD), // short jobs are answered before that
        };
        let waited = self.last_check.saturating_duration_since(from);
        self.last_check.max(from) + waited.clamp(first, MAX_CHECK_INTERVAL)
    }
}
