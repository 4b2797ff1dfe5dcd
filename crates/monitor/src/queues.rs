//! What the monitor derives from the sampled depths of each queue, and from the events of its tasks. No I/O.
//!
//! | figure | from |
//! |---|---|
//! | rates, and the time to drain | the *samples* of the last minute |
//! | the least age of the oldest message | *marks*: each has the time of a sample, and stays until as many messages have left as waited then |
//! | a lasting growth | *lows*: the least depth of each period, which bursts do not raise |

use std::collections::{BTreeMap, VecDeque};

use crate::due::Due;
use crate::history::{State, Step};
use crate::missing_queue::MissingQueueBackoff;

/// The most queues that are tracked, because the broker is asked about each.
const MAX_QUEUES: usize = 500;
/// Seconds over which rates are measured.
const WINDOW: f64 = 65.0;
/// Seconds after which an empty queue is forgotten that no worker, task or setting has named.
const UNUSED: f64 = 86_400.0;
/// Of more marks, every second one is dropped.
const MAX_MARKS: usize = 512;
/// The seconds of a period whose least depth is kept. A queue is sampled about so often while no page is open.
const PERIOD: f64 = 20.0;
/// A growth is lasting if the lows rise over three consecutive spans. A span has one of these numbers of periods, so
/// that the three cover half an hour, five minutes or one minute.
const SPANS: [usize; 3] = [30, 5, 1];
/// A rise by fewer messages is no growth.
const LEAST_GROWTH: u64 = 10;

#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    at: f64,
    depth: Option<u64>,
    /// The numbers of tasks since the monitor's start.
    received: u64,
    succeeded: u64,
    failed: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Spaces out the samples while the queue does not exist.
    pub backoff: MissingQueueBackoff,
    /// The state of the metric of its due tasks.
    pub due: Due,
    /// When a worker, a task or a setting last named it.
    named: f64,
    current: Sample,
    samples: VecDeque<Sample>,
    /// The start and the least depth of the last periods, since it was empty.
    lows: VecDeque<(f64, u64)>,
    /// How many messages have left it so far.
    departed: u64,
    /// Each mark has the time of a sample, and the value of `departed` at which all messages of that sample have left.
    marks: VecDeque<(f64, u64)>,
}

/// Tasks per second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Rates {
    /// The tasks that workers have received, and those that have succeeded or failed.
    pub received: f64,
    pub succeeded: f64,
    pub failed: f64,
    /// The change of the depth.
    pub growth: Option<f64>,
}

impl Queue {
    /// The messages that no worker has taken, if the broker counts them.
    pub(crate) fn depth(&self) -> Option<u64> {
        self.current.depth
    }

    /// A time at which its oldest message was waiting already, because fewer messages have left since than were there.
    /// Unlike an exact age, this needs no send times.
    pub(crate) fn waiting_since(&self) -> Option<f64> {
        self.marks.front().map(|(time, _)| *time)
    }

    /// A lower bound for the age of its oldest message at the last sample.
    pub(crate) fn least_age(&self) -> Option<f64> {
        self.waiting_since().map(|since| self.samples.back().map_or(0.0, |last| last.at - since))
    }

    /// Forgets all marks. The caller does so when messages may have left without an event.
    pub(crate) fn lose_count(&mut self) {
        self.marks.clear();
    }

    /// Drops the marks whose messages have all left, and adds one for the current sample.
    fn mark(&mut self) {
        let (last, Sample { at, depth, received, .. }) =
            (self.samples.back().copied().unwrap_or_default(), self.current);
        let Some(depth) = depth else { return self.lose_count() };
        // At least as many have left as workers have received, and as the depth has fallen.
        self.departed += (received - last.received).max(last.depth.unwrap_or(0).saturating_sub(depth));
        let (departed, mut index, is_full) = (self.departed, 0, self.marks.len() >= MAX_MARKS);
        self.marks.retain(|(_, all)| {
            index += 1;
            *all > departed && depth > 0 && !(is_full && index % 2 == 0)
        });
        if self.marks.back().map_or(departed, |(_, all)| *all) < departed + depth {
            self.marks.push_back((at, departed + depth));
        }
    }

    pub(crate) fn rates(&self) -> Option<Rates> {
        let (first, last) = (self.samples.front()?, self.samples.back()?);
        let seconds = Some(last.at - first.at).filter(|seconds| *seconds >= 1.0)?;
        let rate = |before: u64, after: u64| (after as f64 - before as f64) / seconds;
        Some(Rates {
            received: rate(first.received, last.received),
            succeeded: rate(first.succeeded, last.succeeded),
            failed: rate(first.failed, last.failed),
            growth: first.depth.zip(last.depth).map(|(before, after)| rate(before, after)),
        })
    }

    /// The seconds until it is empty, if it goes on shrinking as it has since it was deepest.
    pub(crate) fn time_to_drain(&self) -> Option<f64> {
        let (deepest, last) = (self.samples.iter().max_by_key(|sample| sample.depth)?, self.samples.back()?);
        let drained = Some(deepest.depth? - last.depth?).filter(|drained| *drained > 0)?;
        Some(last.depth? as f64 * (last.at - deepest.at) / drained as f64)
    }

    /// By how many messages it has grown in how many seconds, if even its lows keep rising. Bursts that drain do not count.
    pub(crate) fn lasting_growth(&self) -> Option<(u64, f64)> {
        SPANS.into_iter().find_map(|span| {
            let first = self.lows.len().checked_sub(3 * span)?;
            let low = |index: usize| {
                self.lows.iter().skip(first + index * span).take(span).map(|(_, low)| *low).min()
            };
            let [early, middle, late] = [low(0)?, low(1)?, low(2)?];
            let is_rising = early < middle && middle < late && late - early >= LEAST_GROWTH;
            is_rising.then(|| (late - early, self.lows[first + 2 * span].0 - self.lows[first].0))
        })
    }

    fn note_low(&mut self) {
        let Sample { at, depth: Some(depth @ 1..), .. } = self.current else { return self.lows.clear() };
        match self.lows.back_mut() {
            Some((start, low)) if at - *start < PERIOD => *low = depth.min(*low),
            _ => self.lows.push_back((at, depth)),
        }
        if self.lows.len() > 3 * SPANS[0] {
            self.lows.pop_front();
        }
    }

    /// The depths of the last minute.
    pub(crate) fn depths(&self) -> impl Iterator<Item = u64> {
        self.samples.iter().filter_map(|sample| sample.depth)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Queues(pub BTreeMap<String, Queue>);

impl Queues {
    /// Notes that a queue is in use.
    pub(crate) fn name(&mut self, name: &str, now: f64) -> Option<&mut Queue> {
        if !self.0.contains_key(name) && self.0.len() < MAX_QUEUES {
            self.0.insert(name.to_owned(), Queue::default());
        }
        let queue = self.0.get_mut(name)?;
        queue.named = now;
        Some(queue)
    }

    pub(crate) fn count(&mut self, name: &str, step: Step, now: f64) {
        let Some(Queue { current, backoff, .. }) = self.name(name, now) else { return };
        backoff.note(/* is_missing */ false, now);
        match step {
            Step::Received => current.received += 1,
            Step::Ended { state: State::Succeeded, .. } => current.succeeded += 1,
            Step::Ended { state: State::Failed, .. } => current.failed += 1,
            _ => {}
        }
    }

    pub(crate) fn sample(&mut self, name: &str, depth: Option<u64>, now: f64) {
        let Some(queue) = self.0.get_mut(name) else { return };
        (queue.current.at, queue.current.depth) = (now, depth);
        queue.mark();
        queue.note_low();
        queue.samples.retain(|sample| now - sample.at <= WINDOW);
        queue.samples.push_back(queue.current);
        if depth.unwrap_or(0) == 0 && now - queue.named > UNUSED {
            self.0.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_message_has_waited_since_more_were_there_than_have_left() {
        let mut queues = Queues::default();
        queues.name("q", 0.0);
        // Ten arrive and five leave between two samples, and a purge ends that.
        let ages =
            [(0.0, 10), (10.0, 15), (20.0, 20), (30.0, 25), (40.0, 30), (50.0, 0)].map(|(now, depth)| {
                queues.sample("q", Some(depth), now);
                (0..5).for_each(|_| queues.count("q", Step::Received, now));
                queues.0["q"].least_age()
            });
        assert_eq!(ages, [Some(0.0), Some(10.0), Some(10.0), Some(20.0), Some(20.0), None]);
    }

    #[test]
    fn a_queue_grows_if_its_lows_do() {
        let growth = |depth: fn(u32) -> u32| {
            let mut queues = Queues::default();
            queues.name("q", 0.0);
            (0..700).step_by(2).for_each(|now| queues.sample("q", Some(depth(now).into()), now.into()));
            queues.0["q"].lasting_growth().is_some()
        };
        assert!(growth(|now| 1 + now / 15), "slowly");
        assert!(growth(|now| 100 + now - now % 60 * 3 / 2), "in bursts that drain in part");
        assert!(!growth(|now| 61 - now % 60), "bursts that drain");
        assert!(!growth(|now| if now < 600 { 1 } else { 2000 - now }), "one burst");
        assert!(!growth(|_| 500), "a steady backlog");
    }

    #[test]
    fn the_time_to_drain_follows_from_the_decline() {
        let mut queues = Queues::default();
        queues.name("q", 0.0);
        for (now, depth) in [(0.0, 0), (10.0, 1000)] {
            queues.sample("q", Some(depth), now);
        }
        assert_eq!(queues.0["q"].time_to_drain(), None);
        (0..200).for_each(|_| queues.count("q", Step::Received, 15.0));
        queues.sample("q", Some(800), 20.0);
        assert_eq!(queues.0["q"].time_to_drain(), Some(40.0));
        assert_eq!(
            queues.0["q"].rates(),
            Some(Rates { received: 10.0, succeeded: 0.0, failed: 0.0, growth: Some(40.0) })
        );
    }
}
