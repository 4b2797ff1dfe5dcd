//! The deliveries that a session has not settled yet, and how many more the prefetch limit allows. Without any I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use celeriac_broker::{Prefetch, Settlement};
use roaring::RoaringTreemap;

/// The most messages that one script fetches.
pub(super) const MAX_FETCH: usize = 256;

pub(super) struct HeldDeliveries {
    pub prefetch: Prefetch,
    /// The session takes no messages, so that others get those that it returns.
    pub stands_back: bool,
    queues: BTreeMap<Arc<str>, HeldOfQueue>,
    /// Deliveries without a lease, by tag: fan-out messages, and settled ones that still count towards the limit.
    others: BTreeMap<u64, Held>,
    /// The number of all deliveries.
    count: usize,
    /// Leases of large messages, which are still being fetched over sockets of their own.
    being_fetched: BTreeSet<u64>,
    /// How many deliveries of each queue do not count towards the prefetch limit.
    exempt: BTreeMap<Arc<str>, usize>,
    last_tag: u64,
}

#[derive(Default)]
struct HeldOfQueue {
    /// The number of all of them, with or without a lease.
    count: usize,
    /// The tags of those with a lease. A worker may hold a million of them, so they are compressed.
    leased: RoaringTreemap,
}

#[derive(Debug, Clone)]
pub(super) struct ConsumedQueue {
    pub name: Arc<str>,
    /// It rises with each subscription of a session.
    pub number: u64,
    /// Its messages need no settlement, so they are not leased.
    pub no_ack: bool,
    /// The keys of its lists, in the order in which they are served.
    pub lists: Arc<[String]>,
    /// A lease is `[message, "", queue]`, and this is the part after the message.
    pub suffix: Arc<[u8]>,
}

/// An unsettled delivery, or a settled one that still counts towards the prefetch limit.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Held {
    pub queue: Arc<str>,
    pub message: HeldMessage,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum HeldMessage {
    /// In a lease in Redis.
    Leased,
    /// Only here: it came from a fan-out exchange.
    Buffered(Bytes),
    /// Nowhere: it is acknowledged by `Settlement::Keep`, and only occupies its place in the prefetch count.
    Settled,
}

/// What is left to do for settled deliveries.
#[derive(Debug, Default, PartialEq)]
pub(super) struct PendingSettlements {
    /// Leases to delete.
    pub finished: Vec<u64>,
    /// Leases to requeue, oldest first.
    pub requeued: Vec<u64>,
    /// Buffered messages to deliver again, oldest first.
    pub redelivered: Vec<(Arc<str>, Bytes)>,
}

impl HeldDeliveries {
    pub(super) fn new(prefetch: Prefetch) -> Self {
        HeldDeliveries {
            stands_back: false,
            prefetch,
            queues: BTreeMap::new(),
            others: BTreeMap::new(),
            count: 0,
            being_fetched: BTreeSet::new(),
            exempt: BTreeMap::new(),
            last_tag: 0,
        }
    }

    /// How many more deliveries of a queue the prefetch limit allows.
    pub(super) fn room(&self, queue: &ConsumedQueue) -> usize {
        if queue.no_ack {
            return usize::MAX;
        }
        let of_queue = self.queues.get(&queue.name).map_or(0, |held| held.count);
        let exempt = self.exempt.get(&queue.name).copied().unwrap_or(0);
        self.prefetch.room(self.counted(), of_queue.saturating_sub(exempt))
    }

    /// Whether a message of this queue's lists fits.
    pub(super) fn has_room(&self, queue: &ConsumedQueue) -> bool {
        queue.no_ack || (self.total_room() > 0 && self.room(queue) > 0)
    }

    /// How many more leases fit in all queues together.
    pub(super) fn total_room(&self) -> usize {
        match self.prefetch {
            _ if self.stands_back => 0,
            Prefetch::Nothing => 0,
            Prefetch::Session(limit) if limit > 0 => {
                usize::from(limit).saturating_sub(self.counted()).min(MAX_FETCH)
            }
            _ => MAX_FETCH,
        }
    }

    fn counted(&self) -> usize {
        self.count.saturating_sub(self.exempt.values().sum())
    }

    /// Changes how many deliveries of a queue do not count towards the prefetch limit.
    pub(super) fn exempt(&mut self, queue: Arc<str>, change: isize) {
        let exempt = self.exempt.entry(queue).or_default();
        *exempt = exempt.saturating_add_signed(change);
    }

    pub(super) fn next_tag(&self) -> u64 {
        self.last_tag + 1
    }

    /// Returns the tag of a new delivery. Without `held` it needs no settlement.
    pub(super) fn add(&mut self, held: Option<Held>) -> u64 {
        self.last_tag += 1;
        if let Some(held) = held {
            self.count += 1;
            let of_queue = self.queues.entry(held.queue.clone()).or_default();
            of_queue.count += 1;
            match held.message {
                HeldMessage::Leased => drop(of_queue.leased.insert(self.last_tag)),
                _ => drop(self.others.insert(self.last_tag, held)),
            }
        }
        self.last_tag
    }

    /// Adds a lease whose message is still to be fetched. Nobody can settle it before.
    pub(super) fn add_unfetched(&mut self, queue: Arc<str>) -> u64 {
        let tag = self.add(Some(Held { queue, message: HeldMessage::Leased }));
        self.being_fetched.insert(tag);
        tag
    }

    /// The message of a lease was fetched. Returns whether the lease is still held.
    pub(super) fn mark_fetched(&mut self, tag: u64) -> bool {
        self.being_fetched.remove(&tag) && self.is_leased(tag)
    }

    pub(super) fn is_leased(&self, tag: u64) -> bool {
        self.queues.values().any(|held| held.leased.contains(tag))
    }

    pub(super) fn leases(&self) -> Vec<u64> {
        self.queues.values().flat_map(|held| &held.leased).collect()
    }

    pub(super) fn has_leases(&self) -> bool {
        self.queues.values().any(|held| !held.leased.is_empty())
    }

    /// Whether the task of a lease may be running. Exempt deliveries do not count, since they only wait for their ETA.
    pub(super) fn is_busy(&self) -> bool {
        self.has_leases() && self.counted() > 0
    }

    /// Removes settled deliveries, and adds to `pending` what is left to do for them.
    pub(super) fn settle(&mut self, settlements: &[Settlement], pending: &mut PendingSettlements) {
        for settlement in settlements {
            match *settlement {
                Settlement::Keep(tag) => self.settle_but_count(tag, pending),
                Settlement::AckThrough(last) => {
                    for tag in self.delivered_through(last) {
                        self.remove(tag, /* is_requeued */ false, pending);
                    }
                }
                Settlement::Ack(tag) | Settlement::Reject(tag) => self.remove(tag, false, pending),
                Settlement::Requeue(tag) => self.remove(tag, /* is_requeued */ true, pending),
            }
        }
        pending.requeued.sort_unstable();
    }

    /// The deliveries up to this one, without those that are still being fetched.
    fn delivered_through(&self, last: u64) -> Vec<u64> {
        let leased =
            |held: &HeldOfQueue| held.leased.iter().take_while(|tag| *tag <= last).collect::<Vec<_>>();
        let mut tags: Vec<u64> = self.queues.values().flat_map(leased).collect();
        tags.extend(self.others.range(..=last).map(|(tag, _)| *tag));
        tags.retain(|tag| !self.being_fetched.contains(tag));
        tags.sort_unstable();
        tags
    }

    /// Requeues all leases, and drops everything else.
    pub(super) fn requeue_all(&mut self, pending: &mut PendingSettlements) {
        pending.requeued.extend(self.leases());
        pending.requeued.sort_unstable();
        self.queues.clear();
        self.others.clear();
        self.count = 0;
    }

    /// Settles a delivery that goes on counting towards the prefetch limit.
    fn settle_but_count(&mut self, tag: u64, pending: &mut PendingSettlements) {
        if let Some(held) = self.others.get_mut(&tag) {
            held.message = HeldMessage::Settled;
        } else if let Some(queue) = self.end_lease(tag) {
            self.others.insert(tag, Held { queue, message: HeldMessage::Settled });
            pending.finished.push(tag);
        }
    }

    fn remove(&mut self, tag: u64, is_requeued: bool, pending: &mut PendingSettlements) {
        let queue = if let Some(held) = self.others.remove(&tag) {
            if let (HeldMessage::Buffered(payload), true) = (held.message, is_requeued) {
                pending.redelivered.push((held.queue.clone(), payload));
            }
            held.queue
        } else if let Some(queue) = self.end_lease(tag) {
            if is_requeued { &mut pending.requeued } else { &mut pending.finished }.push(tag);
            queue
        } else {
            return;
        };
        self.count -= 1;
        if let Some(held) = self.queues.get_mut(&queue) {
            held.count -= 1;
            if held.count == 0 {
                self.queues.remove(&queue);
            }
        }
    }

    /// Removes a tag from the leases. Returns its queue if it was there.
    fn end_lease(&mut self, tag: u64) -> Option<Arc<str>> {
        self.queues.iter_mut().find_map(|(queue, held)| held.leased.remove(tag).then(|| queue.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leased(queue: &str) -> Option<Held> {
        Some(Held { queue: queue.into(), message: HeldMessage::Leased })
    }

    fn buffered(queue: &str, payload: &'static str) -> Option<Held> {
        Some(Held { queue: queue.into(), message: HeldMessage::Buffered(payload.into()) })
    }

    fn queue() -> ConsumedQueue {
        ConsumedQueue {
            number: 0,
            name: "a".into(),
            no_ack: false,
            lists: Arc::default(),
            suffix: Arc::default(),
        }
    }

    #[test]
    fn leases_and_buffered_messages_are_settled_apart() {
        let mut held = HeldDeliveries::new(Prefetch::Session(5));
        for entry in [leased("a"), buffered("b", "x"), leased("a"), None, leased("a")] {
            held.add(entry);
        }
        assert_eq!((held.room(&queue()), held.total_room(), held.next_tag()), (1, 1, 6));
        let mut pending = PendingSettlements::default();
        let invalid = [Settlement::Ack(4), Settlement::Ack(9), Settlement::Ack(1), Settlement::Ack(1)];
        held.settle(&invalid, &mut pending);
        held.settle(&[Settlement::Requeue(5), Settlement::Requeue(3), Settlement::Requeue(2)], &mut pending);
        let redelivered = vec![("b".into(), Bytes::from_static(b"x"))];
        assert_eq!(pending, PendingSettlements { finished: vec![1], requeued: vec![3, 5], redelivered });
        assert_eq!((held.room(&queue()), held.has_leases()), (5, false));
    }

    #[test]
    fn a_settled_delivery_can_go_on_counting() {
        let mut held = HeldDeliveries::new(Prefetch::Session(3));
        for entry in [leased("a"), buffered("a", "x"), leased("a")] {
            held.add(entry);
        }
        let mut pending = PendingSettlements::default();
        held.settle(&[Settlement::Keep(1), Settlement::Keep(2), Settlement::Keep(1)], &mut pending);
        assert_eq!(pending, PendingSettlements { finished: vec![1], ..PendingSettlements::default() });
        assert_eq!((held.total_room(), held.leases()), (0, vec![3]));
        let mut pending = PendingSettlements::default();
        held.settle(&[Settlement::Ack(1), Settlement::Requeue(2)], &mut pending);
        assert_eq!((pending, held.total_room()), (PendingSettlements::default(), 2));
    }

    #[test]
    fn a_message_cannot_be_settled_before_it_is_fetched() {
        let mut held = HeldDeliveries::new(Prefetch::Session(4));
        held.add(leased("a"));
        assert_eq!(held.add_unfetched("a".into()), 2);
        held.add(leased("a"));
        let mut pending = PendingSettlements::default();
        held.settle(&[Settlement::AckThrough(3)], &mut pending);
        assert_eq!((pending.finished, held.leases(), held.total_room()), (vec![1, 3], vec![2], 3));
        assert!(held.mark_fetched(2) && !held.mark_fetched(2));
        let mut pending = PendingSettlements::default();
        held.settle(&[Settlement::AckThrough(3)], &mut pending);
        assert_eq!((pending.finished, held.leases()), (vec![2], vec![]));
    }

    #[test]
    fn ack_through_settles_lower_tags_only() {
        let mut held = HeldDeliveries::new(Prefetch::Queue(2));
        for _ in 0..3 {
            held.add(leased("a"));
        }
        assert_eq!(held.room(&queue()), 0);
        let mut pending = PendingSettlements::default();
        held.settle(&[Settlement::AckThrough(2), Settlement::Reject(7)], &mut pending);
        assert_eq!((pending.finished, held.leases(), held.room(&queue())), (vec![1, 2], vec![3], 1));
        let mut pending = PendingSettlements::default();
        held.requeue_all(&mut pending);
        assert_eq!((pending.requeued, held.room(&queue())), (vec![3], 2));
    }
}
