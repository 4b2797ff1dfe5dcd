//! Decides how many tasks a worker can start soon. It has no I/O and no clock.
//!
//! A worker holds as many as its slots finish within the *horizon*, by the mean duration of the last tasks. It holds no more
//! than it has lately needed, so a worker with little to do takes nothing that it might have to return.

use std::time::Duration;

use tokio::time::Instant;

/// The horizon is so many round trips to the broker, within these bounds. A slot that waits for one loses 5 % at most.
const ROUND_TRIPS: u32 = 20;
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

/// What the worker has done so far.
#[derive(Debug, Clone, Copy)]
pub(super) struct Work {
    pub slots: usize,
    pub ended: u64,
    pub mean: Duration,
}

/// How many tasks a worker can start soon.
pub(super) struct Pace {
    horizon: Duration,
    ahead: usize,
    period_end: Instant,
    ended_before: u64,
    /// How many tasks have ended in each of the last periods.
    periods: [usize; REMEMBERED],
    /// Whether tasks waited when this period began.
    have_waited: bool,
}

impl Pace {
    pub(super) fn new(round_trip: Duration, ended: u64, now: Instant) -> Self {
        let horizon = (round_trip * ROUND_TRIPS).clamp(MIN_HORIZON, MAX_HORIZON);
        Pace {
            horizon,
            ahead: 0,
            period_end: now,
            ended_before: ended,
            periods: [0; REMEMBERED],
            have_waited: false,
        }
    }

    /// The number of tasks to hold besides those that run.
    pub(super) fn ahead(&self) -> usize {
        self.ahead
    }

    /// When [`end_period`](Self::end_period) is due.
    pub(super) fn period_end(&self) -> Instant {
        self.period_end
    }

    /// Begins the next period, in which so many tasks wait for a slot. Returns whether they will not start soon.
    pub(super) fn end_period(&mut self, work: Work, waiting: usize, now: Instant) -> bool {
        let ended = self.ended(work);
        let have_waited = std::mem::replace(&mut self.have_waited, waiting > 0);
        let is_stalled = have_waited && ended * STEP < waiting.min(work.slots * MAX_AHEAD);
        let is_after_idling = now > self.period_end + self.horizon * PERIOD * REMEMBERED as u32;
        (self.period_end, self.ended_before) = (now + self.horizon * PERIOD, work.ended);
        self.periods.rotate_right(1);
        self.periods[0] = ended;
        if is_stalled || is_after_idling {
            self.periods = [0; REMEMBERED];
        }
        is_stalled
    }

    pub(super) fn update(&mut self, work: Work) {
        let needed = self.periods.into_iter().fold(self.ended(work), usize::max);
        let soon = self.horizon.as_micros() * work.slots as u128 / work.mean.as_micros().max(1);
        let wanted = if needed < FEW { 0 } else { needed.min(soon.try_into().unwrap_or(needed)) };
        let mut step = work.slots * MAX_AHEAD;
        while step > wanted {
            step /= STEP;
        }
        if step > self.ahead || wanted * 2 < self.ahead {
            self.ahead = step;
        }
    }

    fn ended(&self, work: Work) -> usize {
        usize::try_from(work.ended - self.ended_before).unwrap_or(usize::MAX / STEP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Run(Pace, Work);

    impl Run {
        fn new(slots: usize, round_trip_ms: u64) -> Self {
            let pace = Pace::new(Duration::from_millis(round_trip_ms), 0, Instant::now());
            Run(pace, Work { slots, ended: 0, mean: Duration::ZERO })
        }

        /// Returns the count after a period, and whether the worker is stalled.
        fn period(&mut self, ended: u64, mean_ms: u64, waiting: usize) -> (usize, bool) {
            let Run(pace, work) = self;
            (work.ended, work.mean) = (work.ended + ended, Duration::from_millis(mean_ms));
            let is_stalled = pace.end_period(*work, waiting, pace.period_end());
            pace.update(*work);
            (pace.ahead(), is_stalled)
        }
    }

    #[test]
    fn the_count_follows_durations_need_and_the_network() {
        for (slots, round_trip, ended, mean, ahead) in [
            (2, 1, 2_000, 0, 128),
            (2, 1, 40, 10, 8),
            (2, 1, 4, 100, 0),
            (2, 30, 48, 100, 8),
            (2, 1, 3, 0, 0),
            (64, 1, 64, 12_000, 0),
            (1_000, 1, 200, 1_000, 15),
        ] {
            assert_eq!(
                Run::new(slots, round_trip).period(ended, mean, 0).0,
                ahead,
                "{slots} slots, {mean} ms"
            );
        }
    }

    #[test]
    fn the_count_outlasts_a_pause_and_small_changes() {
        let mut run = Run::new(2, 1);
        assert_eq!([run.period(40, 12, 0).0, run.period(40, 13, 0).0, run.period(40, 30, 0).0], [8, 8, 2]);
        let counts: Vec<_> = (0..REMEMBERED).map(|_| run.period(0, 30, 0).0).collect();
        assert_eq!(counts, [2, 2, 2, 2, 2, 2, 2, 0]);
    }

    #[test]
    fn tasks_that_have_waited_for_a_whole_period_stall_the_worker() {
        let mut run = Run::new(2, 1);
        assert_eq!(run.period(2_000, 0, 0), (128, false));
        assert_eq!(run.period(0, 0, 128), (128, false), "they have just arrived");
        assert_eq!(run.period(2_000, 0, 50_000), (128, false), "many countdowns are due, and short");
        assert_eq!(run.period(4, 6, 124), (0, true));
    }
}
