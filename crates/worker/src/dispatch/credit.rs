//! Decides the prefetch limit of a queue's consumer on RabbitMQ.
//!
//! A queue has one consumer, which keeps the limit that it has started with. Its *credit* is the unused part of that
//! limit, and each settlement gives one back. The only way to change the limit is a *renewal*: a new consumer, for
//! which the deliveries of the old one do not count. A limit grows only after a delivery, so an empty queue costs
//! nothing. [`Queue::wanted`] has the decision.
//!
//! A *surplus* is more tasks than the worker needs now. A *poll* asks the broker for a queue's messages and consumers.
//!
//! A [`Tally`] counts tasks by state. *Exempt* tasks, such as countdowns, take nothing from the prefetch count. Other
//! unsettled tasks are *counted*, and those among them that neither have a slot nor wait for one are *blocked*.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::interface::QueueRules;
use super::state::{State, Tally, Ticket, recount};

pub(super) const UNLIMITED: usize = usize::MAX;
/// Credit that has not come back after this time is stuck, for example behind a process that starts.
const STUCK: Duration = Duration::from_millis(90);

/// What the worker needs from all its queues together.
pub(super) struct Need {
    pub now: Instant,
    /// The prefetch count. Without one, the worker only fills its slots.
    pub count: Option<usize>,
    /// The unused part of the prefetch count.
    pub room: usize,
    /// Whether the worker holds more than that count.
    pub is_exceeded: bool,
    pub slots: usize,
    /// How many slots are free.
    pub free: usize,
    /// How many tasks of each queue should wait for a slot.
    pub spare: usize,
    /// Whether many messages pass in a round trip.
    pub is_flowing: bool,
    /// Whether a few surplus tasks cost less than a new consumer for each task.
    pub takes_surplus: bool,
    /// Whether tasks that cannot start, such as those that wait for a rate limit, fill Celery's prefetch count.
    pub is_crowded: bool,
}

#[derive(Default)]
pub(super) struct Queue {
    pub rules: QueueRules,
    /// The limit of its consumer. It is 0 while the worker stands back: it has no consumer, so that others get the tasks.
    pub limit: usize,
    /// The numbers of the current consumer, and of the one before.
    pub consumer: u32,
    pub previous: u32,
    /// The tasks of the current consumer, and of all.
    pub current: Tally,
    pub all: Tally,
    /// How many of its countdowns can expire.
    pub expiring: usize,
    /// How many unsettled deliveries each earlier consumer has, by its number.
    earlier: BTreeMap<u32, usize>,
    /// When the current consumer has delivered last.
    pub delivered: Option<Instant>,
    pub acks_late: bool,
    /// Whether a renewal or a fetch is under way, and when the last renewal began.
    pub is_changing: bool,
    pub renewed: Option<Instant>,
    /// Whether it has delivered, or lost its consumer, since it was last polled.
    pub has_news: bool,
    /// What that poll has found: whether the queue has other consumers, and how many messages wait.
    pub has_others: bool,
    pub messages: u64,
    /// When the worker stops standing back at the latest, and whether it has returned a task to the queue meanwhile.
    pub resume_at: Option<Instant>,
    pub has_passed: bool,
    /// When its consumer was first found without credit, although the worker holds less than the prefetch count.
    pub full_since: Option<Instant>,
    /// When `machine/refill.rs` may next take messages past the consumer. `None` if its last fetch got all that it
    /// asked for.
    pub fetch_at: Option<Instant>,
    /// When it may be polled next, and after which pause.
    pub poll_at: Option<Instant>,
    pub pause: Duration,
}

impl Queue {
    pub(super) fn add(&mut self, ticket: &Ticket, change: isize) {
        self.all.add(ticket.state, change);
        if ticket.can_expire && ticket.state == State::Scheduled {
            self.expiring = recount(self.expiring, change, ticket.state);
        }
        if ticket.consumer == self.consumer {
            self.current.add(ticket.state, change);
        } else if ticket.state != State::Acknowledged {
            let count = recount(self.earlier.remove(&ticket.consumer).unwrap_or(0), change, ticket.state);
            self.earlier.extend((count > 0).then_some((ticket.consumer, count)));
        }
    }

    pub(super) fn renew(&mut self, consumer: u32, limit: usize) {
        let unsettled = std::mem::take(&mut self.current).unsettled();
        self.earlier.extend((unsettled > 0).then_some((self.consumer, unsettled)));
        self.previous = std::mem::replace(&mut self.consumer, consumer);
        (self.limit, self.delivered, self.resume_at, self.has_passed) = (limit, None, None, false);
    }

    /// How many of the queue's consumers are this worker's. A quorum queue counts a cancelled one until its deliveries
    /// are settled.
    pub(super) fn own_consumers(&self) -> usize {
        usize::from(self.limit > 0) + if self.rules.counts_deliveries { self.earlier.len() } else { 0 }
    }

    pub(super) fn credit(&self) -> usize {
        self.limit.saturating_sub(self.current.unsettled())
    }

    /// The limit of a new consumer, if the queue needs one. `progress` is when a task last got or left a slot.
    pub(super) fn wanted(&self, need: &Need, progress: Instant) -> Option<usize> {
        // Standing back ends when a slot is free. After a poll, it also ends when a slot has changed hands or its time
        // is up.
        if self.limit == 0 {
            let is_time = self.resume_at.is_some_and(|at| at <= need.now);
            let is_needed = need.free > 0 || (!self.has_news && (Some(progress) > self.renewed || is_time));
            return is_needed.then(|| self.fitting(need));
        }
        match need.count {
            // A renewal loses the position in a stream, or as the single active consumer, so it comes only if it must.
            count if self.rules.is_ordered || count == Some(UNLIMITED) => {
                Some(count.unwrap_or(need.slots)).filter(|count| self.limit != *count || self.usable() == 0)
            }
            Some(count) => self.for_count(count, need),
            None => self.for_slots(need),
        }
    }

    /// The limit that meets a need. For early tasks a quarter of the free slots is enough, because their credit comes
    /// back at their start. Late tasks keep theirs while they run.
    pub(super) fn fitting(&self, need: &Need) -> usize {
        let fitting = match need.count {
            Some(count) if need.takes_surplus => count,
            Some(_) => need.room,
            None if self.acks_late && need.takes_surplus => need.free + need.spare + self.all[State::Running],
            None if self.acks_late => need.free + need.spare,
            None => need.free / 4,
        };
        fitting.max(1)
    }

    fn is_crowded(&self, need: &Need) -> bool {
        need.is_crowded && self.all.blocked() > 0
    }

    /// The part of the limit that countdowns and other exempt tasks do not fill.
    pub(super) fn usable(&self) -> usize {
        self.limit.saturating_sub(self.current.exempt())
    }

    /// Whether the limit is too low while the worker is idle, so that raising it brings no surplus.
    fn grows_for_free(&self, need: &Need) -> bool {
        self.all.counted() == 0 && need.free >= need.slots && self.limit < self.fitting(need)
    }

    /// The new limit of a worker that has a prefetch count, if it needs one.
    fn for_count(&self, count: usize, need: &Need) -> Option<usize> {
        let (usable, waiting) = (self.usable(), self.all[State::Ready]);
        let is_too_large =
            self.limit > count || (need.is_exceeded && !need.takes_surplus && usable.min(waiting) > 1);
        let is_too_small = match need.is_flowing {
            // A busy consumer may lack a quarter of the count beyond the slots, which saves renewals.
            true => usable < count - count.saturating_sub(need.slots) / 4,
            false => (usable < count && self.credit() == 0) || self.grows_for_free(need),
        };
        if is_too_large || (is_too_small && need.room > 0 && self.delivered.is_some()) {
            return Some(self.fitting(need));
        }
        // A consumer that can deliver nothing gets a limit of 1 even without room, because other queues may never leave
        // any.
        (usable == 0 && waiting == 0 && !self.is_crowded(need)).then_some(1)
    }

    /// The new limit of a worker that only fills its slots.
    fn for_slots(&self, need: &Need) -> Option<usize> {
        let running = self.current[State::Running];
        // So many tasks would wait for a slot if the consumer used all its credit, and `most` of them are acceptable.
        let supply = self.usable().saturating_sub(running + self.current[State::Throttled]);
        let most = need.spare + if self.acks_late && need.takes_surplus { need.slots } else { need.free };
        // `Settling` tasks are still being read or will not run, so they do not count as waiting.
        let is_too_large = supply > most.max(1) + self.current[State::Settling];
        if is_too_large {
            return Some(if self.all.with_executor() == 0 { 1 } else { self.fitting(need).min(most.max(1)) });
        }
        let has_enough = self.all[State::Ready] > 0 || (need.free + need.spare == 0 && running > 0);
        if has_enough || self.is_crowded(need) {
            return None;
        }
        // The limit grows if the supply covers at most an eighth of the free slots, or if the credit is stuck.
        let delivered = self.delivered?;
        let is_too_small = supply <= need.free / 8 || (self.acks_late && self.grows_for_free(need));
        if is_too_small {
            return Some(self.fitting(need));
        }
        let is_stuck = self.credit() == 0 && need.now >= delivered + STUCK;
        (is_stuck && need.free > 0).then_some(need.free)
    }
}
