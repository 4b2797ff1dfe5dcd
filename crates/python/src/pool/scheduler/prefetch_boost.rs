//! Decides whether more jobs are prefetched than Celery's prefetch count says. With short tasks, the children would
//! otherwise be done before the next messages arrive (`docs/reference/prefetching.md`).

use std::time::{Duration, Instant};

use super::child_queue::{ChildQueue, LOOKAHEAD};
use super::timers::{Timer, Timers};

/// How many jobs are at hand for each child, including those that it has and has not started.
pub const JOBS_PER_CHILD: u32 = 64;
/// Tasks are short enough if this many are expected to end within [`LOOKAHEAD`].
const SHORT_TASKS: u32 = 5;
/// The boost ends when no child has answered for this long.
pub const STUCK: Duration = Duration::from_millis(50);
/// The boost stays off for this long after it has ended, since each change restarts the consumers and returns messages.
pub const PAUSE: Duration = Duration::from_secs(10);

/// Whether the boost is on.
pub struct PrefetchBoost {
    is_active: bool,
    /// The boost stays off until then. `None` means that the pause begins when the next job ends.
    paused_until: Option<Instant>,
    /// A timer is set that checks whether all children are stuck.
    has_timer: bool,
    /// Since when no child can run anything.
    no_child_since: Option<Instant>,
}

impl PrefetchBoost {
    /// Off, but without a pause.
    pub fn new(now: Instant) -> Self {
        PrefetchBoost { is_active: false, paused_until: Some(now), has_timer: false, no_child_since: None }
    }

    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Switches it on while tasks are short on average. It ends at twice that average, so that it does not flap.
    pub fn update(&mut self, average: Duration, now: Instant) {
        let paused_until = *self.paused_until.get_or_insert(now + PAUSE);
        let limit = if self.is_active { 2 * LOOKAHEAD / SHORT_TASKS } else { LOOKAHEAD / SHORT_TASKS };
        if average > limit {
            self.end();
        } else {
            self.is_active |= now >= paused_until;
        }
    }

    /// Switches it off and begins a pause, whether it was on or not: a job has arrived of which no more may be prefetched.
    pub fn disable(&mut self) {
        (self.is_active, self.paused_until) = (false, None);
    }

    fn end(&mut self) {
        if self.is_active {
            self.disable();
        }
    }

    /// Ends it when all children are busy with long jobs, or gone. While all are busy, a timer checks that.
    pub fn watch<'a>(
        &mut self,
        children: impl Iterator<Item = &'a ChildQueue> + Clone,
        timers: &mut Timers,
        now: Instant,
    ) {
        if !self.is_active || self.has_timer {
            return;
        }
        let able = children.filter(|child| child.is_up && !child.is_retiring);
        if able.clone().any(|child| child.jobs.is_empty()) {
            self.no_child_since = None;
            return;
        }
        let last_active = able.map(|child| child.last_active).max();
        let at = last_active.unwrap_or_else(|| *self.no_child_since.get_or_insert(now)) + STUCK;
        if at > now {
            self.has_timer = timers.insert((at, Timer::CheckBoost));
        } else {
            self.end();
        }
    }

    /// That timer is due.
    pub fn timer_is_due(&mut self) {
        self.has_timer = false;
    }
}
