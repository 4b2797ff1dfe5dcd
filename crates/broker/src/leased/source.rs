//! The state of one consumed queue: its open demands, and the timers of its leases.
//!
//! A *demand* is one call of [`LeasedQueue::receive`] for a number of messages. A *slot* here is one place of the
//! prefetch limit, which the queues share. A *surplus* is the messages that have arrived and find no slot. To
//! *release* a message is to end its lease, so that the broker delivers it again.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::leases::Leases;
use super::outbox::Change;
use super::queue::{Leased, LeasedQueue, QueueLimits};
use crate::Subscription;

/// How long a message waits for a slot before other consumers may have it.
const SURPLUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a demand keeps its slots from other queues. After that its queue is probably empty.
const RESERVATION: Duration = Duration::from_millis(200);
/// The most rejected messages that are held.
const MAX_REJECTED: usize = 100_000;

/// A queue of a session. It outlives its subscription until all its leases have ended.
pub(super) struct Source {
    pub name: Arc<str>,
    pub queue: Arc<dyn LeasedQueue>,
    pub limits: QueueLimits,
    pub no_ack: bool,
    pub is_subscribed: bool,
    /// Whether the last demand has found messages.
    pub is_busy: bool,
    /// The number of its last demand: the queue with the lowest one is asked first.
    pub turn: u64,
    /// The number of slots that its deliveries take.
    pub slots: usize,
    /// Its `outbox` has the changes of leases that the broker has not confirmed.
    pub leases: Leases,
    /// The ids of the rejected messages that are held, the oldest first.
    rejected: VecDeque<String>,
    demands: HashMap<u64, OpenDemand>,
    next_renewal: Instant,
    /// While leases are being extended, the time at which the oldest of them would end without that.
    expiry: Option<Instant>,
}

struct OpenDemand {
    count: usize,
    supplied: usize,
    /// Up to this time, other queues leave slots free for the messages of this demand.
    reserved_until: Option<Instant>,
    withdraw: watch::Sender<bool>,
}

impl Source {
    pub(super) fn new(subscription: &Subscription, queue: Arc<dyn LeasedQueue>, now: Instant) -> Self {
        Source {
            name: subscription.queue.as_str().into(),
            limits: queue.limits(),
            queue,
            no_ack: subscription.no_ack,
            is_subscribed: true,
            is_busy: true,
            turn: 0,
            slots: 0,
            leases: Leases::default(),
            rejected: VecDeque::new(),
            demands: HashMap::new(),
            next_renewal: now,
            expiry: None,
        }
    }

    /// Whether a further demand may open. An empty queue has only one, and none opens while settlements pile up.
    pub(super) fn may_demand(&self) -> bool {
        let receivers = if self.is_busy { self.limits.receivers } else { 1 };
        self.is_subscribed && self.demands.len() < receivers && !self.leases.outbox.is_behind(&self.limits)
    }

    /// The fewest messages that a new demand asks for. Only a full batch is worth a second request at the same time.
    pub(super) fn least_demand(&self) -> usize {
        if self.demands.is_empty() { 1 } else { self.limits.receive_batch }
    }

    /// Notes a demand, and returns the signal of its withdrawal.
    pub(super) fn open_demand(&mut self, number: u64, count: usize, now: Instant) -> watch::Receiver<bool> {
        let (withdraw, withdrawn) = watch::channel(false);
        let reserved_until = (self.is_busy && !self.no_ack).then(|| now + RESERVATION);
        self.demands.insert(number, OpenDemand { count, supplied: 0, reserved_until, withdraw });
        self.turn = number;
        withdrawn
    }

    pub(super) fn close_demand(&mut self, number: u64) {
        self.is_busy = self.demands.remove(&number).is_some_and(|demand| demand.supplied > 0);
        self.limits = self.queue.limits();
    }

    /// The number of messages that were asked for and have not arrived.
    pub(super) fn expected(&self) -> usize {
        self.demands.values().map(|demand| demand.count.saturating_sub(demand.supplied)).sum()
    }

    /// The number of expected messages for which other queues leave room.
    pub(super) fn reserved(&self) -> usize {
        let reserving = self.demands.values().filter(|demand| demand.reserved_until.is_some());
        reserving.map(|demand| demand.count.saturating_sub(demand.supplied)).sum()
    }

    pub(super) fn supply(&mut self, number: u64, messages: Vec<Leased>, now: Instant) {
        if let Some(demand) = self.demands.get_mut(&number) {
            demand.supplied += messages.len();
        }
        for message in messages {
            let group = self.queue.group(&message);
            self.leases.add(message, group, now);
        }
        if !self.is_subscribed {
            self.leases.release_undelivered(now);
        }
    }

    pub(super) fn unsubscribe(&mut self, now: Instant) {
        self.is_subscribed = false;
        self.withdraw_demands();
        self.leases.release_undelivered(now);
        self.release_rejected(0, now);
    }

    /// Keeps a rejected message leased, so that it is neither lost nor delivered here again and again.
    pub(super) fn hold_rejected(&mut self, id: String, now: Instant) {
        self.rejected.push_back(id);
        self.release_rejected(if self.is_subscribed { MAX_REJECTED } else { 0 }, now);
    }

    fn release_rejected(&mut self, kept: usize, now: Instant) {
        for id in self.rejected.drain(..self.rejected.len().saturating_sub(kept)) {
            self.leases.end(&id, Change::Release, now);
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        !self.is_subscribed && self.slots == 0 && self.demands.is_empty() && self.leases.outbox.is_idle()
    }

    /// For how long after [`advance`](Self::advance) all leases surely hold. That is zero while an extension is under
    /// way, because it may come too late.
    pub(super) fn certain_term(&self) -> Duration {
        if self.leases.outbox.has(Change::Extend) { Duration::ZERO } else { self.limits.lease / 2 }
    }

    /// Whether the extensions that have just finished came after the end of a lease. Their success proves nothing then,
    /// since brokers may accept one for a message that another consumer has received meanwhile.
    pub(super) fn take_expiry(&mut self, now: Instant) -> bool {
        !self.leases.outbox.has(Change::Extend) && self.expiry.take().is_some_and(|expiry| expiry <= now)
    }

    /// When [`advance`](Self::advance) has something to do.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let reservations = self.demands.values().filter_map(|demand| demand.reserved_until);
        let renewal =
            (!self.leases.is_empty() || !self.leases.deleted.is_empty()).then_some(self.next_renewal);
        reservations.chain(renewal).chain(self.surplus_deadline()).min()
    }

    /// Ends reservations, releases messages that have found no slot, and extends leases.
    pub(super) fn advance(&mut self, now: Instant) {
        for demand in self.demands.values_mut() {
            demand.reserved_until.take_if(|until| *until <= now);
        }
        if self.surplus_deadline().is_some_and(|deadline| deadline <= now) {
            self.withdraw_demands();
            self.leases.release_waiting(now);
        }
        if self.next_renewal <= now {
            // Every sixth of a lease, those at least a third old are extended: each before half of it has passed.
            self.next_renewal = now + self.limits.lease / 6;
            // The ids of deleted messages serve to drop late copies. Old ones are forgotten if no deletion is pending.
            if !self.leases.outbox.has(Change::Delete) {
                self.leases.deleted.age();
            }
            if !self.leases.outbox.has(Change::Extend) {
                let oldest = self.leases.extend(self.limits.lease / 3, now);
                self.expiry = oldest.map(|since| since + self.limits.lease);
            }
        }
    }

    /// When the surplus is released. A queue that counts deliveries keeps its surplus, since a release would count.
    /// That surplus cannot grow, because no demand is opened while a message lacks a slot.
    fn surplus_deadline(&self) -> Option<Instant> {
        let first = self.leases.waiting.front().filter(|_| !self.queue.counts_deliveries())?;
        Some(first.since + SURPLUS_TIMEOUT)
    }

    fn withdraw_demands(&self) {
        for demand in self.demands.values() {
            demand.withdraw.send_replace(true);
        }
    }
}
