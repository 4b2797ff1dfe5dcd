//! Rate limits (`celery/worker/consumer/consumer.py`, `kombu/utils/limits.py`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::task::Rate;

/// By how much a release may be late without delaying the next one, because timers are coarse.
const LATE: Duration = Duration::from_millis(5);
/// The longest interval, which means forever: larger ones would overflow.
const LONGEST: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// Items that wait for the rate limit of their task, in one *lane* for each name (not a lane of the limit store).
///
/// Like Celery's token bucket, it holds one token: the next item is released one interval after the last one,
/// and an idle time does not save up more. It never reads a clock.
pub(super) struct RateLimiter<T> {
    lanes: BTreeMap<Arc<str>, Lane<T>>,
    /// The lanes with waiting items, by the time of the next release.
    turns: BTreeSet<(Instant, Arc<str>)>,
}

struct Lane<T> {
    name: Arc<str>,
    interval: Duration,
    /// When the last item was released.
    last: Option<Instant>,
    /// When the first waiting item is released.
    turn: Instant,
    waiting: VecDeque<T>,
}

impl<T> Default for RateLimiter<T> {
    fn default() -> Self {
        RateLimiter { lanes: BTreeMap::new(), turns: BTreeSet::new() }
    }
}

impl<T> RateLimiter<T> {
    /// Adds an item, which may be due now. Returns the interval and the waiting items of its task.
    pub(super) fn push(
        &mut self,
        name: Arc<str>,
        rate: &Rate,
        item: T,
        now: Instant,
    ) -> (Duration, &mut VecDeque<T>) {
        let lane = self.lanes.entry(name).or_insert_with_key(|name| Lane {
            name: name.clone(),
            interval: interval(rate),
            last: None,
            turn: now,
            waiting: VecDeque::new(),
        });
        lane.waiting.push_back(item);
        if lane.waiting.len() == 1 {
            self.turns.remove(&(lane.turn, lane.name.clone()));
            lane.interval = interval(rate);
            lane.turn = lane.earliest_turn(now);
            self.turns.insert((lane.turn, lane.name.clone()));
        }
        (lane.interval, &mut lane.waiting)
    }

    /// The number of lanes that release an item up to this time.
    pub(super) fn due_by(&self, time: Instant) -> usize {
        self.turns.iter().take_while(|(turn, _)| *turn <= time).count()
    }

    /// When a further item of a task would be released, if it waited only behind the leading items for which `first` is
    /// true (`machine/throttle.rs`: those from the limit store). Also returns the task's interval.
    pub(super) fn next_free(
        &self,
        name: &str,
        rate: &Rate,
        now: Instant,
        first: fn(&T) -> bool,
    ) -> (Instant, Duration) {
        let interval = interval(rate);
        let next = self.lanes.get(name).and_then(|lane| match lane.waiting.partition_point(first) {
            0 => Some(lane.last? + interval),
            count => {
                Some(lane.turn + interval.saturating_mul(count.try_into().unwrap_or(u32::MAX)).min(LONGEST))
            }
        });
        (next.map_or(now, |next| next.max(now)), interval)
    }

    /// The interval and the waiting items of each task.
    pub(super) fn lanes(&mut self) -> impl Iterator<Item = (Duration, &mut VecDeque<T>)> {
        self.lanes.values_mut().map(|lane| (lane.interval, &mut lane.waiting))
    }

    pub(super) fn next_turn(&self) -> Option<Instant> {
        self.turns.first().map(|(turn, _)| *turn)
    }

    /// Removes an item that is due.
    pub(super) fn pop(&mut self, now: Instant) -> Option<T> {
        self.next_turn().filter(|turn| *turn <= now)?;
        let (turn, name) = self.turns.pop_first()?;
        let lane = self.lanes.get_mut(&name)?;
        let item = lane.waiting.pop_front()?;
        // The release counts as made at its turn, unless it is more than `LATE` behind.
        let last = now.checked_sub(LATE).map_or(turn, |earliest| turn.max(earliest));
        lane.last = Some(last);
        if !lane.waiting.is_empty() {
            lane.turn = last + lane.interval;
            self.turns.insert((lane.turn, name));
        }
        Some(item)
    }

    /// Changes the rate of a task, also for its waiting items.
    pub(super) fn change(&mut self, name: &str, rate: &Rate, now: Instant) {
        let Some(lane) = self.lanes.get_mut(name) else { return };
        lane.interval = interval(rate);
        if self.turns.remove(&(lane.turn, lane.name.clone())) {
            lane.turn = lane.earliest_turn(now);
            self.turns.insert((lane.turn, lane.name.clone()));
        }
    }

    pub(super) fn take_all(&mut self) -> Vec<T> {
        self.turns.clear();
        self.lanes.values_mut().flat_map(|lane| lane.waiting.drain(..)).collect()
    }

    /// Removes the limit of a task, and returns its waiting items in order.
    pub(super) fn lift(&mut self, name: &str) -> VecDeque<T> {
        let Some(lane) = self.lanes.remove(name) else { return VecDeque::new() };
        self.turns.remove(&(lane.turn, lane.name));
        lane.waiting
    }
}

impl<T> Lane<T> {
    fn earliest_turn(&self, now: Instant) -> Instant {
        self.last.map_or(now, |last| now.max(last + self.interval))
    }
}

fn interval(rate: &Rate) -> Duration {
    Duration::try_from_secs_f64(1.0 / rate.per_second()).unwrap_or(LONGEST).min(LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(text: &str) -> Rate {
        text.parse().unwrap()
    }

    /// The items that are released at each of these times, in milliseconds.
    fn popped(limits: &mut RateLimiter<char>, start: Instant, at: &[u64]) -> String {
        let mut popped = String::new();
        for (index, millis) in at.iter().enumerate() {
            if index > 0 {
                popped.push(' ');
            }
            let now = start + Duration::from_millis(*millis);
            popped.extend(std::iter::from_fn(|| limits.pop(now)));
        }
        popped
    }

    fn limits(items: &str, text: &str, now: Instant) -> RateLimiter<char> {
        let mut limits = RateLimiter::default();
        items.chars().for_each(|item| _ = limits.push("t".into(), &rate(text), item, now));
        limits
    }

    #[test]
    fn the_first_item_is_released_at_once_and_the_others_at_intervals() {
        let start = Instant::now();
        let mut limits = limits("abcd", "10/s", start);
        assert_eq!(popped(&mut limits, start, &[0, 99, 100, 150, 200]), "a  b  c");
        assert_eq!(limits.next_turn(), Some(start + Duration::from_millis(300)));
        assert_eq!(popped(&mut limits, start, &[300]), "d");
        assert_eq!(limits.next_turn(), None);
    }

    #[test]
    fn an_idle_time_saves_up_one_token() {
        let start = Instant::now();
        let mut limits = limits("a", "10/s", start);
        assert_eq!(popped(&mut limits, start, &[0]), "a");
        // A second later, ten intervals have passed.
        let later = start + Duration::from_secs(1);
        "bcd".chars().for_each(|item| _ = limits.push("t".into(), &rate("10/s"), item, later));
        assert_eq!(popped(&mut limits, start, &[1000, 1099, 1100, 1200]), "b  c d");
    }

    #[test]
    fn long_delays_are_not_made_up_for() {
        let start = Instant::now();
        let mut limits = limits(&"x".repeat(20), "1000/s", start);
        let counts: Vec<_> = [0, 1, 3, 1000].map(|at| popped(&mut limits, start, &[at]).len()).into();
        // Two items at 3 ms: one was late. At 1000 ms, no more than the delay of a timer can hold back.
        assert_eq!(counts, [1, 1, 2, 6]);
    }

    #[test]
    fn tasks_do_not_delay_each_other() {
        let start = Instant::now();
        let mut limits = limits("abc", "1/h", start);
        limits.push("other".into(), &rate("1/s"), 'x', start);
        limits.push("other".into(), &rate("1/s"), 'y', start);
        assert_eq!(popped(&mut limits, start, &[0, 1000, 2000]).replace(' ', "").len(), 3);
        assert_eq!(limits.next_turn(), Some(start + Duration::from_secs(3600)));
    }

    #[test]
    fn a_new_rate_applies_at_once_and_none_releases_all() {
        let start = Instant::now();
        let mut limits = limits("abcdefg", "1/h", start);
        assert_eq!(popped(&mut limits, start, &[0, 5000]), "a ");
        limits.change("t", &rate("10/s"), start + Duration::from_secs(5));
        assert_eq!(popped(&mut limits, start, &[5000, 5050, 5100]), "b  c");
        limits.change("t", &rate("1/m"), start + Duration::from_millis(5100));
        assert_eq!(limits.next_turn(), Some(start + Duration::from_millis(65_100)));
        assert_eq!(limits.lift("t"), ['d', 'e', 'f', 'g']);
        assert_eq!((limits.next_turn(), limits.lift("t").len()), (None, 0));
    }

    #[test]
    fn a_tiny_rate_means_forever() {
        let start = Instant::now();
        let mut limits = limits("ab", "1e-300/h", start);
        assert_eq!(popped(&mut limits, start, &[0, 1_000_000]), "a ");
        assert!(limits.next_turn().is_some_and(|turn| turn > start + LONGEST / 2));
    }
}
