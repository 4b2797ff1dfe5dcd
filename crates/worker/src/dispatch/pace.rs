//! Estimates how many tasks a worker can start soon.
//!
//! A worker holds as many as its slots finish within the *horizon*, a short time, by the mean duration of the last
//! tasks. It holds no more than have ended in one of the last *periods*, so a worker with little to do takes nothing
//! that it might have to return. The *count* is the prefetch count that follows from this estimate.

use std::time::Duration;

use tokio::time::Instant;

use super::interface::Facts;
use super::state::Ticket;

/// The horizon is so many round trips to the broker, within these bounds. So a slot that waits one round trip for its
/// next task loses 2.5 % of its time at most.
const ROUND_TRIPS: u32 = 40;
const MIN_HORIZON: Duration = Duration::from_millis(50);
const MAX_HORIZON: Duration = Duration::from_secs(1);
/// The length of a period in horizons, and how many periods are remembered.
const PERIOD: u32 = 4;
const REMEMBERED: usize = 8;
/// With fewer tasks in a period, it costs little to fetch each one by itself.
const FEW: usize = 4;
/// The most tasks for each slot.
const MAX_AHEAD: usize = 64;
/// The count changes by this factor, because each change costs RabbitMQ a new consumer.
const STEP: usize = 4;
/// For so long a large task or one with a rate limit keeps the count at Celery's.
const EFFECT: Duration = Duration::from_secs(10);
/// So many consecutive deliveries that wait for their ETA or their limits are a *backlog*. A [`PAUSE`] ends the streak.
const BACKLOG: usize = 64;
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Pace {
    horizon: Duration,
    ahead: usize,
    period_end: Option<Instant>,
    /// How many tasks had ended before the current period.
    ended_before: u64,
    /// How many tasks have ended in each of the last periods.
    periods: [usize; REMEMBERED],
    /// Until when a large task, and one with a rate limit, keep the count at Celery's.
    large_until: Option<Instant>,
    rated_until: Option<Instant>,
    /// The number of consecutive deliveries that needed no slot, those of them with limits, and when the last came.
    streak: usize,
    limited: usize,
    streak_at: Option<Instant>,
}

impl Pace {
    pub(super) fn new(facts: &Facts) -> Self {
        Pace { ended_before: facts.ended, ..Pace::default() }
    }

    /// The number of tasks that can start soon.
    pub(super) fn ahead(&self) -> usize {
        self.ahead
    }

    /// The number of tasks to hold: those that can start soon, or Celery's count after a large task or one with a rate limit.
    pub(super) fn timed(&self, celery_count: usize) -> usize {
        match self.ahead {
            1.. if self.rated_until.is_some() => celery_count,
            ahead if self.large_until.is_some() => ahead.min(celery_count),
            ahead => ahead,
        }
    }

    /// A task that has waited so long for a slot will not start soon.
    pub(super) fn max_wait(&self) -> Duration {
        self.horizon + Duration::from_millis(200)
    }

    /// Whether the worker may take many messages at once without keeping tasks from others.
    pub(super) fn has_backlog(&self) -> bool {
        self.streak >= BACKLOG
    }

    /// How many deliveries of the streak wait for their limits. The prefetch count gets extra places for them.
    pub(super) fn limited(&self) -> usize {
        self.limited
    }

    /// Whether time alone changes its answers.
    pub(super) fn is_active(&self) -> bool {
        self.ahead > 0 || self.streak_at.is_some()
    }

    /// Notes a delivery. One that waits neither for its ETA (`is_scheduled`) nor for its limits ends the streak.
    pub(super) fn note(&mut self, ticket: &Ticket, is_scheduled: bool, is_limited: bool, now: Instant) {
        if ticket.is_large {
            self.large_until = Some(now + EFFECT);
        }
        (self.streak, self.limited, self.streak_at) = match is_scheduled || is_limited {
            true => (self.streak + 1, self.limited + usize::from(!is_scheduled), Some(now)),
            false => (0, 0, None),
        };
    }

    /// Notes the redelivery of a finished task. Thousands usually follow and need no slot, so that is a backlog.
    pub(super) fn note_repeat(&mut self, now: Instant) {
        (self.streak, self.streak_at) = (BACKLOG, Some(now));
    }

    pub(super) fn note_rate(&mut self, now: Instant) {
        self.rated_until = Some(now + EFFECT);
    }

    /// Resets the estimate, because the tasks have turned out to be long.
    pub(super) fn stall(&mut self, facts: &Facts) {
        (self.ahead, self.periods, self.ended_before) = (0, [0; REMEMBERED], facts.ended);
    }

    pub(super) fn update(&mut self, facts: &Facts) {
        let now = facts.now;
        self.horizon = (facts.round_trip * ROUND_TRIPS).clamp(MIN_HORIZON, MAX_HORIZON);
        self.large_until.take_if(|until| *until <= now);
        self.rated_until.take_if(|until| *until <= now);
        if self.streak_at.take_if(|at| *at + PAUSE <= now).is_some() {
            (self.streak, self.limited) = (0, 0);
        }
        let period = self.horizon * PERIOD;
        // After a long time without an update, all remembered periods are out of date.
        if self.period_end.is_some_and(|end| now > end + period * REMEMBERED as u32) {
            self.stall(facts);
        }
        let ended = usize::try_from(facts.ended - self.ended_before).unwrap_or(usize::MAX / STEP);
        if self.period_end <= Some(now) {
            (self.period_end, self.ended_before) = (Some(now + period), facts.ended);
            self.periods.rotate_right(1);
            self.periods[0] = ended;
        }
        // `needed` is the most that have ended in one period, and `soon` is what all slots finish within the horizon.
        let needed = self.periods.into_iter().fold(ended, usize::max);
        let soon = self.horizon.as_micros() * facts.slots as u128 / facts.mean.as_micros().max(1);
        let wanted = if needed < FEW { 0 } else { needed.min(soon.try_into().unwrap_or(needed)) };
        // The estimate is `MAX_AHEAD` for each slot, divided by `STEP` until it is within `wanted`. It rises at once,
        // and falls only when less than half of it is wanted.
        let mut step = facts.slots * MAX_AHEAD;
        while step > wanted {
            step /= STEP;
        }
        if step > self.ahead || wanted * 2 < self.ahead {
            self.ahead = step;
        }
    }
}
