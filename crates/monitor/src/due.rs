//! The tasks of a queue that are due and have not ended: the number by which an autoscaler sizes its workers. No I/O.
//!
//! It uses no events of tasks, because workers and clients send none by default.
//!
//! | place | source |
//! |---|---|
//! | the broker | its count, less the countdowns that it shows |
//! | the limit store | its waiting entries. Its permits count too, since only a worker frees those of a dead one. |
//! | a worker of celeriac | the field `celeriac_held` of its heartbeats, which costs no further message |
//! | any other worker | `active` in its heartbeats; `reserved` and `active` by remote control if that leaves doubt |
//!
//! A [`Holding`] sums up the workers of a queue: `spoke` is the oldest of their last statements, `departed` is when one
//! last left, `are_present` says that one is online, and `are_vague` that one may hold more than it has stated.
//!
//! A zero stops the last worker, so every source must confirm it. Without that the number is unknown, while a
//! positive one stands as a lower bound: one mute worker must not keep a queue from getting more.
//!
//! RabbitMQ cannot show which messages are countdowns. But when the last worker of a queue stops, the countdowns that
//! it has stated return to the queue. So they are subtracted from the depth until the first of them is due. Only one
//! worker's statement is used, because a sum could count a task twice that has moved between workers. The subtraction
//! ends when the queue shrinks, and after an hour at the latest, since a purge may have replaced the countdowns by due
//! tasks. An unknown countdown counts as due, so the autoscaler starts a worker, which takes it and states it.

mod holdings;

pub(crate) use self::holdings::{Holding, Holdings};
use crate::cluster::Countdowns;

/// Seconds after which a reading is too old.
const MAX_AGE: f64 = 60.0;
/// Seconds that a heartbeat, or a message that a worker returns, may be on its way.
const TRANSIT: f64 = 1.0;
/// Seconds for which returned countdowns are believed to be in their queue.
const TRUST: f64 = 3600.0;
/// Seconds after the end of that trust, or after the first ETA, in which only one of the countdowns counts as due. That
/// starts one worker, which is enough to take them all and to state which are due.
const WAKING: f64 = 300.0;
/// Seconds within which the monitor's ping finds a worker without heartbeats.
const SEARCH: f64 = 120.0;

/// What the broker and the limit store have said of a queue.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub at: f64,
    pub messages: u64,
    /// Only RabbitMQ is asked for them.
    pub consumers: Option<usize>,
    pub shown: Shown,
    /// The entries of the limit store that wait, and those that have a permit.
    pub limited: u64,
    pub permits: u64,
    /// Whether these two are from before a failure of the store.
    pub is_store_away: bool,
}

/// The ETAs of the next messages, and when the broker has shown them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shown {
    pub etas: Vec<f64>,
    pub at: f64,
}

/// What the count of one queue needs from earlier readings.
#[derive(Debug, Default)]
pub(crate) struct Due {
    reading: Option<Reading>,
    /// The due tasks in workers at that reading, and all due tasks at the one before.
    held: u64,
    earlier: u64,
    /// The countdowns that a worker has last stated. They are in the queue whenever it has no consumer.
    countdowns: Option<Countdowns>,
    /// When the queue last shrank, and when it did so without a known worker, which suggests an unknown one.
    shrunk: f64,
    unexplained: Option<f64>,
}

impl Due {
    pub(crate) fn reading(&self) -> Option<&Reading> {
        self.reading.as_ref()
    }

    /// Makes the last reading too old to use, because the broker has not answered.
    pub(crate) fn lose_reading(&mut self) {
        self.reading.iter_mut().for_each(|reading| reading.at = 0.0);
    }

    /// Takes a new reading, and what the workers of the queue hold at that time.
    pub(crate) fn record(&mut self, reading: Reading, workers: &Holding) {
        let (now, last) = (reading.at, self.reading.as_ref());
        self.earlier = last.map_or(0, |last| self.waiting(last, now) + self.held);
        self.held = workers.due.max(reading.permits);
        let has_shrunk = last.is_some_and(|last| reading.messages < last.messages);
        if has_shrunk {
            self.shrunk = now;
        }
        if workers.are_present || last.is_some_and(|last| workers.departed > last.at) {
            self.unexplained = None;
        } else if has_shrunk {
            self.unexplained = Some(now);
        }
        if let Some(known) = workers.countdowns {
            // Capping `first`, the earliest ETA, ends the subtraction after `TRUST`.
            self.countdowns = Some(Countdowns { first: known.first.min(now + TRUST), ..known });
        } else if workers.departed + TRANSIT < now {
            let was_emptied = has_shrunk && last.is_some_and(|last| last.consumers == Some(0));
            // The stated countdowns are forgotten once the queue may no longer have them all.
            self.countdowns.take_if(|known| {
                reading.consumers != Some(0) || was_emptied || reading.messages < known.count
            });
        }
        self.reading = Some(reading);
    }

    /// `None` if the number is unknown.
    pub(crate) fn count(&self, workers: &Holding, now: f64) -> Option<u64> {
        let reading = self.reading.as_ref().filter(|reading| (now - reading.at).abs() < MAX_AGE)?;
        // What workers have taken since the reading is still among its messages, so the two are not added.
        let mut count = (self.waiting(reading, now) + self.held).max(workers.due);
        // A worker's statement may be older than the reading. A task that it took in between is in neither, so the
        // previous count stands as a minimum.
        if workers.spoke.is_some_and(|spoke| spoke < reading.at + TRANSIT) {
            count = count.max(self.earlier);
        }
        let has_consumer =
            reading.consumers > Some(0) || self.unexplained.is_some_and(|at| now - at < SEARCH);
        let lacks_source = workers.are_vague || reading.is_store_away || has_consumer && !workers.are_present;
        let may_be_in_transit = workers.spoke.is_some_and(|spoke| spoke < self.shrunk + TRANSIT)
            || reading.at < workers.departed + TRANSIT;
        let may_count_countdowns_twice = self.returned(reading, now) > 0 && workers.countdowns.is_some();
        let is_in_doubt = lacks_source || may_be_in_transit || may_count_countdowns_twice;
        (count > 0 || !is_in_doubt).then_some(count)
    }

    /// The due tasks in the broker and in the limit store.
    fn waiting(&self, reading: &Reading, now: f64) -> u64 {
        let shown = reading.shown.etas.iter().filter(|eta| **eta > now).count() as u64;
        reading.messages.saturating_sub(shown + self.returned(reading, now)) + reading.limited
    }

    /// The messages that are taken for countdowns which a worker has returned.
    fn returned(&self, reading: &Reading, now: f64) -> u64 {
        let count = match self.countdowns.filter(|_| reading.consumers == Some(0)) {
            Some(Countdowns { count, first }) if now < first => count,
            Some(Countdowns { count, first }) if now < first + WAKING => count.saturating_sub(1),
            _ => 0,
        };
        count.min(reading.messages)
    }
}

#[cfg(test)]
mod tests;
