//! Starts and retires the *children*, the pool's processes, until there are as many as there should be. A *job* is a
//! task as a child gets it. A *retiring* child gets no more jobs, and a *dismissed* one was also told to exit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::action::Action;
use super::child_queue::ChildQueue;
use super::startup::{Failure, Startup};
use super::timers::{Timer, Timers};
use crate::pool::job::ChildId;
use crate::pool::kind::Kind;

/// A child counts as working once it has been up for this long, or has finished a task. An earlier death may delay the
/// next start.
pub(super) const PROBATION: Duration = Duration::from_secs(5);

/// All children that have not ended.
pub(crate) struct Children {
    kind: Kind,
    /// How many jobs may run at once.
    limit: usize,
    by_id: BTreeMap<ChildId, ChildQueue>,
    last_id: ChildId,
    startup: Startup,
    /// The highest id at the time of the last failure. Children with higher ids are a new attempt.
    last_id_at_failure: ChildId,
    /// A warning that children keep dying, which the next call of `balance` passes on.
    alarm: Option<Action>,
}

impl Children {
    pub(crate) fn new(kind: Kind, limit: usize, startup_timeout: Duration, now: Instant) -> Self {
        let startup = Startup::new(startup_timeout, now);
        Children {
            kind,
            limit: limit.min(kind.max_concurrency()),
            by_id: BTreeMap::new(),
            last_id: 0,
            startup,
            last_id_at_failure: 0,
            alarm: None,
        }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Changes how many jobs may run at once, as far as the pool can.
    pub(crate) fn resize(&mut self, limit: usize) {
        self.limit = limit.min(self.kind.max_concurrency());
    }

    /// Replaces every child once it has ended what it runs.
    pub(crate) fn restart(&mut self) -> Vec<Action> {
        let staying = self.by_id.iter_mut().filter(|(_, child)| !child.is_retiring);
        staying
            .map(|(id, child)| {
                child.dismiss();
                Action::Exit(*id)
            })
            .collect()
    }

    /// Children can be started from now on, or cannot while there is no main process.
    pub(crate) fn can_start(&mut self, can: bool, now: Instant) {
        self.startup.allow(can, now);
    }

    /// The main process has forked a child. Its startup timeout begins only now, because the main process may have been
    /// busy.
    pub(super) fn forked(&mut self, id: ChildId, timers: &mut Timers, now: Instant) {
        if let Some(child) = self.by_id.get_mut(&id).filter(|_| !self.kind.runs_in_main_process()) {
            child.last_active = now; // until the child is up, this is the time of its fork
            timers.insert((self.startup.first_check(now), Timer::CheckStartup(id)));
        }
    }

    pub(crate) fn started(&mut self, id: ChildId, now: Instant) {
        let Some(child) = self.by_id.get_mut(&id) else { return };
        child.is_up = true;
        child.up_since = now;
        self.startup.succeeded(now.saturating_duration_since(child.last_active));
    }

    pub(crate) fn is_up(&self, id: ChildId) -> bool {
        self.by_id.get(&id).is_some_and(|child| child.is_up)
    }

    /// Marks a child as dismissed, so that it gets no more jobs.
    pub(crate) fn retire(&mut self, id: ChildId) {
        if let Some(child) = self.by_id.get_mut(&id) {
            child.dismiss();
        }
    }

    /// Gives no more jobs to a child that exits of its own accord.
    pub(super) fn says_goodbye(&mut self, id: ChildId) {
        if let Some(child) = self.by_id.get_mut(&id) {
            child.is_retiring = true;
        }
    }

    pub(crate) fn is_retiring(&self, id: ChildId) -> bool {
        self.by_id.get(&id).is_none_or(|child| child.is_retiring)
    }

    /// Whether a child has jobs that wait behind a long one.
    pub(crate) fn has_stuck_jobs(&self, id: ChildId) -> bool {
        self.by_id.get(&id).is_some_and(ChildQueue::has_stuck_jobs)
    }

    pub(super) fn get(&self, id: ChildId) -> Option<&ChildQueue> {
        self.by_id.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: ChildId) -> Option<&mut ChildQueue> {
        self.by_id.get_mut(&id)
    }

    /// The child for the next job: an idle one, or else the one whose jobs should end first. `expected` is the job's
    /// run time, if that is known to be short.
    pub(super) fn least_loaded(&mut self, expected: Option<Duration>) -> Option<(ChildId, &mut ChildQueue)> {
        let open = self.by_id.iter_mut().filter(|(_, child)| child.has_room(expected, self.limit));
        let child = open.min_by_key(|(_, child)| (!child.jobs.is_empty(), child.expected));
        child.map(|(id, child)| (*id, child))
    }

    /// Forgets a child that has ended, having begun so many jobs. If it has failed, the next start may have to wait.
    pub(super) fn remove(&mut self, id: ChildId, begun: u64, now: Instant) -> Option<ChildQueue> {
        let works =
            |child: &ChildQueue| child.has_answered() || (child.is_up && child.up_since + PROBATION <= now);
        // A working child that was started after the last failure ends the series of failures.
        if self.by_id.range(self.last_id_at_failure + 1..).any(|(_, child)| works(child)) {
            self.startup.recovered();
        }
        let child = self.by_id.remove(&id)?;
        if child.has_timed_out {
            self.startup.timed_out(now);
        } else if !works(&child) && !child.is_dismissed && begun == 0 {
            // A child that has begun a task may have died of it, and other tasks must not wait because of that.
            let failure = if child.is_up { Failure::Idle } else { Failure::Starting };
            self.failed(id, failure, now);
        }
        Some(child)
    }

    fn failed(&mut self, id: ChildId, failure: Failure, now: Instant) {
        let is_new_attempt = id > self.last_id_at_failure;
        if is_new_attempt {
            self.last_id_at_failure = self.last_id;
        }
        if let Some((times, pause)) = self.startup.failed(failure, is_new_attempt, now) {
            self.alarm = Some(Action::ChildrenKeepDying { times, pause });
        }
    }

    /// When the next child may be started, if that is after `now`.
    pub(super) fn next_start(&self, now: Instant) -> Option<Instant> {
        self.startup.next(now)
    }

    /// Ends a child that has not started in time.
    pub(super) fn check_startup(&mut self, id: ChildId, timers: &mut Timers, now: Instant) -> Option<Action> {
        let child = self.by_id.get_mut(&id).filter(|child| !child.is_up)?;
        match self.startup.next_check(child.last_active, now) {
            Some(at) => {
                timers.insert((at, Timer::CheckStartup(id)));
                None
            }
            None => {
                child.has_timed_out = true;
                Some(Action::StartupTimedOut(id))
            }
        }
    }

    /// Starts or retires children. A child's `slot` is its index in the pool, which a later child reuses.
    pub(super) fn balance(&mut self, now: Instant, actions: &mut Vec<Action>) {
        actions.extend(self.alarm.take());
        let staying = self.by_id.values().filter(|child| !child.is_retiring).count();
        let wanted = if self.kind.runs_in_main_process() { 1 } else { self.limit };
        for _ in staying..wanted {
            if !self.startup.is_allowed(now) {
                break;
            }
            let taken: BTreeSet<u32> = self.by_id.values().map(|child| child.slot).collect();
            let Some(slot) = (0..).find(|slot| !taken.contains(slot)) else { break };
            self.last_id += 1;
            self.by_id.insert(self.last_id, ChildQueue::new(slot, self.kind.is_shared(), now));
            actions.push(Action::Fork(self.last_id, slot));
        }
        for _ in wanted..staying {
            let staying = self.by_id.iter_mut().filter(|(_, child)| !child.is_retiring);
            let Some((id, child)) = staying.min_by_key(|(_, child)| child.jobs.len()) else { break };
            child.dismiss();
            actions.push(Action::Exit(*id));
        }
    }
}
