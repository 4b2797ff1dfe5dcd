//! Decides which consumers a queue has, and with which prefetch limits.
//!
//! RabbitMQ applies a prefetch limit to each consumer, and a consumer keeps the limit that it started with.
//! The limit of a queue therefore changes by starting further consumers and cancelling others. New ones start
//! first, because an auto-delete queue is deleted with its last consumer. The deliveries of a cancelled
//! consumer can still be settled, but no longer take slots.
//!
//! A quorum queue of RabbitMQ 4.3 takes back deliveries that are unsettled for longer than its
//! `consumer_timeout`, and ends their consumer. This consumer receives nothing until these deliveries are
//! settled, and then continues. If it was cancelled in the meantime, RabbitMQ closes the channel instead,
//! with all running tasks. An ended consumer is therefore kept until all its deliveries are settled.
//!
//! A queue with a single active consumer delivers nothing to the next consumer before the first one has
//! ended, so it has one consumer at a time.
//!
//! In this file, a *slot* is room for one delivery within a consumer's limit. An *exempt* delivery, such as a task that
//! waits for its ETA, uses up a slot but does not count towards the wanted limit, so another slot has to replace it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use celeriac_broker::Subscription;
use tokio::sync::oneshot;

use super::credit::Credit;
use super::deliveries::DeliverySorter;

/// More slots than any limit, with space to add some of them.
const UNLIMITED: usize = usize::MAX / 8;
/// The number of consumers that are kept although tasks that wait for their ETA take all their slots.
const MAX_FULL_CONSUMERS: usize = 16;

pub(super) struct Consumers {
    subscription: Subscription,
    is_single_active: bool,
    /// Whether the queue should be consumed. It is true from the subscription until the broker ends a consumer.
    pub is_wanted: bool,
    /// Whether the worker replaces this queue's consumer itself (`renew`), so that `next_step` starts none.
    pub is_renewed: bool,
    /// Keeps the queue's deliveries in order while several consumers receive them.
    sorter: Arc<DeliverySorter>,
    running: Vec<Consumer>,
    /// The consumers that the broker has ended, each with the last delivery tag of the channel at that time.
    ended: Vec<(Consumer, u64)>,
    /// All deliveries up to this tag are settled.
    settled: u64,
}

pub(super) struct Consumer {
    pub tag: String,
    /// The name of the queue. Each consumer has its own `Arc`, by which its deliveries are recognised.
    pub queue: Arc<str>,
    /// The prefetch limit; 0 is no limit.
    pub limit: u16,
    /// The number of unsettled deliveries that are exempt from the limit.
    pub exempt: usize,
    /// Counts how many more messages the broker may send to it.
    pub credit: Arc<Credit>,
    /// Completes when it has ended and the session has passed on all its deliveries.
    pub drained: oneshot::Receiver<()>,
}

/// The next step towards the wanted limit.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// Start a consumer with this limit.
    Start(u16),
    Cancel(String),
}

impl Consumer {
    /// The number of deliveries that it can have, apart from those that are exempt.
    fn slots(&self) -> usize {
        if self.limit == 0 { UNLIMITED } else { usize::from(self.limit).saturating_sub(self.exempt) }
    }
}

impl Consumers {
    pub(super) fn new(subscription: Subscription, is_single_active: bool) -> Self {
        Consumers {
            subscription,
            is_single_active,
            is_wanted: false,
            is_renewed: false,
            sorter: Arc::default(),
            running: Vec::new(),
            ended: Vec::new(),
            settled: 0,
        }
    }

    /// Prepares the start of a further consumer, and returns what that needs.
    pub(super) fn starting(&self) -> (Subscription, Arc<DeliverySorter>) {
        self.sorter.has_several_consumers.store(!self.running.is_empty(), Ordering::Relaxed);
        (self.subscription.clone(), self.sorter.clone())
    }

    /// The next step towards `wanted` slots; 0 is no limit. The caller carries it out before it asks again,
    /// until there is none.
    pub(super) fn next_step(&self, wanted: u16) -> Option<Step> {
        if !self.is_wanted {
            return None;
        }
        if self.is_renewed {
            return self.cancel_settled();
        }
        // An exclusive queue allows one consumer, and two consumers of a stream would both receive all messages.
        if self.is_single_active || self.subscription.exclusive || self.subscription.offset.is_some() {
            return match self.running.first() {
                None => Some(Step::Start(wanted)),
                // The only consumer has the wrong limit or no slots left. The next step starts its replacement.
                Some(consumer) if consumer.limit != wanted || consumer.slots() == 0 => {
                    Some(Step::Cancel(consumer.tag.clone()))
                }
                Some(_) => self.cancel_settled(),
            };
        }
        let slots: usize = self.running.iter().map(Consumer::slots).sum();
        let target = if wanted == 0 { UNLIMITED } else { usize::from(wanted) };
        if slots < target {
            return Some(Step::Start(self.start_limit(wanted, slots)));
        }
        // A surplus of an eighth is tolerated, so that small changes replace no consumer.
        self.cancel_settled().or_else(|| self.reduce(slots - target, usize::from(wanted / 8)))
    }

    /// Cancels a consumer that the broker has ended, once all its deliveries are settled.
    fn cancel_settled(&self) -> Option<Step> {
        let (settled, _) = self.ended.iter().find(|(_, last)| *last <= self.settled)?;
        Some(Step::Cancel(settled.tag.clone()))
    }

    /// The limit of the next consumer, if the running ones have too few `slots`. A few large consumers are better than
    /// many small ones, but surplus slots take tasks away from other workers. So the new one gets the whole limit if
    /// the running ones have at most a third of it and no exempt delivery, else what is missing, at least an eighth.
    fn start_limit(&self, wanted: u16, slots: usize) -> u16 {
        let is_small = self.running.iter().all(|consumer| consumer.exempt == 0) && slots * 3 <= wanted.into();
        let missing = wanted.saturating_sub(u16::try_from(slots).unwrap_or(u16::MAX));
        if is_small { wanted } else { missing.max(wanted / 8) }
    }

    /// The next step that removes surplus slots, if there are more than `tolerated`, or a full consumer too many.
    fn reduce(&self, surplus: usize, tolerated: usize) -> Option<Step> {
        let others = self.running.len() > 1;
        let mut full = self.running.iter().filter(|consumer| consumer.slots() == 0);
        if let Some(one_more) = full.nth(MAX_FULL_CONSUMERS) {
            return Some(Step::Cancel(one_more.tag.clone()));
        }
        if surplus <= tolerated {
            return None;
        }
        // A consumer can go if it is not the last one, and all its slots are surplus.
        let fits = |consumer: &&Consumer| others && (1..=surplus).contains(&consumer.slots());
        let fitting = self.running.iter().filter(fits);
        if let Some(largest) = fitting.max_by_key(|consumer| consumer.slots()) {
            return Some(Step::Cancel(largest.tag.clone()));
        }
        // Each consumer has more slots than the surplus, so a smaller one replaces it.
        let smallest = self.running.iter().map(Consumer::slots).filter(|slots| *slots > 0).min()?;
        Some(Step::Start(u16::try_from(smallest - surplus).unwrap_or(u16::MAX)))
    }

    /// The tag and the credit of the oldest running consumer.
    pub(super) fn first(&self) -> Option<(String, Arc<Credit>)> {
        self.running.first().map(|old| (old.tag.clone(), old.credit.clone()))
    }

    /// All consumers, also those that the broker has ended, which may deliver again.
    pub(super) fn all(&self) -> impl Iterator<Item = &Consumer> {
        self.running.iter().chain(self.ended.iter().map(|(consumer, _)| consumer))
    }

    pub(super) fn started(&mut self, consumer: Consumer) {
        self.running.push(consumer);
    }

    /// Removes a consumer that is about to be cancelled.
    pub(super) fn remove(&mut self, tag: &str) -> Option<Consumer> {
        let found = |consumer: &mut Consumer| consumer.tag == tag;
        let ended = |(consumer, _): &mut (Consumer, u64)| consumer.tag == tag;
        let running = self.running.extract_if(.., found).next();
        running.or_else(|| self.ended.extract_if(.., ended).next().map(|(consumer, _)| consumer))
    }

    /// Call this when a consumer was cancelled and its last delivery has arrived.
    pub(super) fn cancelled(&self) {
        self.sorter.has_several_consumers.store(self.running.len() > 1, Ordering::Relaxed);
    }

    pub(super) fn into_all(self) -> impl Iterator<Item = Consumer> {
        self.running.into_iter().chain(self.ended.into_iter().map(|(consumer, _)| consumer))
    }

    /// Call this when the broker has ended a consumer. `last` is the last tag of the channel. Returns true if
    /// the queue was consumed until now. All its other consumers count as ended too, since they receive
    /// nothing either, and the caller has to subscribe again.
    pub(super) fn ended_by_broker(&mut self, tag: &str, last: u64) -> bool {
        let was_running = self.running.iter().any(|consumer| consumer.tag == tag);
        if was_running {
            self.ended.extend(self.running.drain(..).map(|consumer| (consumer, last)));
            self.is_wanted = false;
        }
        was_running
    }

    pub(super) fn have_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Call this when all deliveries up to a tag are settled. Returns true if a consumer can be cancelled now.
    pub(super) fn settled(&mut self, through: u64) -> bool {
        self.settled = self.settled.max(through);
        self.is_wanted && self.ended.iter().any(|(_, last)| *last <= self.settled)
    }

    pub(super) fn exempt(&mut self, queue: &Arc<str>, change: isize) {
        // Deliveries of a consumer that has ended take no slots.
        if let Some(consumer) = self.running.iter_mut().find(|consumer| Arc::ptr_eq(&consumer.queue, queue)) {
            consumer.exempt = consumer.exempt.saturating_add_signed(change);
        }
    }
}

#[cfg(test)]
mod tests;
