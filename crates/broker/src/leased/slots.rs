//! The tags and slots of a session, and how its queues share them. No I/O.
//!
//! A *slot* is one place of the prefetch limit. A delivery takes it until it is settled. A *source* is the state of one
//! consumed queue, and a *demand* is a request to the broker for some of its messages.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::leases::Waiting;
use super::outbox::Change;
use super::source::Source;
use crate::{Delivery, Envelope, Prefetch, Settlement};

pub(super) struct SlotTable {
    pub prefetch: Prefetch,
    pub sources: BTreeMap<u64, Source>,
    /// By tag.
    slots: BTreeMap<u64, Slot>,
    pub last_tag: u64,
}

struct Slot {
    source: u64,
    /// `None` after [`Settlement::Keep`], which acknowledges the message but leaves the slot taken.
    message_id: Option<String>,
}

impl SlotTable {
    pub(super) fn new(prefetch: Prefetch) -> Self {
        SlotTable { prefetch, sources: BTreeMap::new(), slots: BTreeMap::new(), last_tag: 0 }
    }

    pub(super) fn subscribed(&mut self, queue: &str) -> Option<&mut Source> {
        self.sources.values_mut().find(|source| source.is_subscribed && *source.name == *queue)
    }

    /// Gives a slot to the message that has waited longest.
    pub(super) fn next_delivery(&mut self, now: Instant) -> Option<Delivery> {
        let fits = |source: &Source| source.no_ack || self.prefetch.room(self.slots.len(), source.slots) > 0;
        let ready =
            self.sources.iter_mut().filter(|(_, source)| !source.leases.waiting.is_empty() && fits(source));
        let (key, source) =
            ready.min_by_key(|(_, source)| source.leases.waiting.front().map(|first| first.since))?;
        let Waiting { id, envelope, .. } = source.leases.waiting.pop_front()?;
        self.last_tag += 1;
        let tag = self.last_tag;
        if source.no_ack {
            source.leases.end(&id, Change::Delete, now);
        } else {
            source.slots += 1;
            self.slots.insert(tag, Slot { source: *key, message_id: Some(id) });
        }
        let Envelope { message, exchange, routing_key, redelivered, .. } = envelope;
        Some(Delivery { tag, redelivered, exchange, routing_key, queue: source.name.clone(), message })
    }

    /// The key of the queue to ask next, and for how many messages. A queue is *busy* if its last demand has found
    /// messages. Busy queues divide the free slots among them, and the queue that was asked longest ago comes first.
    pub(super) fn next_demand(&self) -> Option<(u64, usize)> {
        let reserved: usize = self.sources.values().map(Source::reserved).sum();
        let asking = || self.sources.iter().filter(|(_, source)| source.may_demand());
        let shares = match self.prefetch {
            Prefetch::Session(_) => asking().filter(|(_, source)| source.is_busy).count().max(1),
            _ => 1,
        };
        let demands = asking().filter_map(|(key, source)| {
            // Slots are also taken by all that this queue has asked for (`expected`), and by the recent demands of
            // other busy queues (`reserved`). `room` takes the used slots of the session, and those of the queue.
            let taken = self.slots.len() + reserved - source.reserved() + source.expected();
            let count = match self.prefetch.room(taken, source.slots + source.expected()) {
                // No prefetch limit applies.
                room if room == usize::MAX || source.no_ack => source.limits.unlimited_batch,
                room => room.div_ceil(shares).min(source.limits.receive_batch),
            };
            // While a demand is open, a further one is only worth a full batch.
            (count >= source.least_demand()).then_some((source.turn, *key, count))
        });
        demands.min().map(|(_, key, count)| (key, count))
    }

    /// Unknown tags are ignored.
    pub(super) fn settle(&mut self, settlement: Settlement, now: Instant) {
        match settlement {
            Settlement::Reject(tag) => self.free(tag, Change::Reject, now),
            Settlement::Ack(tag) => self.free(tag, Change::Delete, now),
            Settlement::Requeue(tag) => self.free(tag, Change::Release, now),
            Settlement::Keep(tag) => self.end_lease(tag, Change::Delete, now),
            Settlement::AckThrough(last) => self.free_through(last, Change::Delete, now),
        }
    }

    /// Ends all subscriptions, and releases all messages.
    pub(super) fn close(&mut self, now: Instant) {
        self.free_through(u64::MAX, Change::Release, now);
        for source in self.sources.values_mut() {
            source.leases.outbox.cancel_extensions();
            source.unsubscribe(now);
        }
    }

    fn free_through(&mut self, last: u64, change: Change, now: Instant) {
        while let Some((&tag, _)) = self.slots.range(..=last).next() {
            self.free(tag, change, now);
        }
    }

    fn free(&mut self, tag: u64, change: Change, now: Instant) {
        self.end_lease(tag, change, now);
        if let Some(source) = self.slots.remove(&tag).and_then(|slot| self.sources.get_mut(&slot.source)) {
            source.slots -= 1;
        }
    }

    fn end_lease(&mut self, tag: u64, change: Change, now: Instant) {
        if let Some(slot) = self.slots.get_mut(&tag)
            && let Some(source) = self.sources.get_mut(&slot.source)
            && let Some(id) = slot.message_id.take()
        {
            // Such a queue keeps a rejected message leased, so that it is neither deleted nor delivered again at once.
            if change == Change::Reject && source.queue.holds_rejected() {
                source.hold_rejected(id, now);
            } else {
                source.leases.end(&id, change, now);
            }
        }
    }
}
