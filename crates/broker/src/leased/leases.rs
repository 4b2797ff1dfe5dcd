//! The received messages of one queue, from their arrival until they are settled or released.
//!
//! A message *waits* until the prefetch count has a free *slot* for it. To *release* it is to return it to the broker's
//! queue. The messages of a *group*, as in a FIFO queue of SQS, are delivered one at a time and in order.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::deleted::Deleted;
use super::outbox::{Change, Outbox};
use super::queue::Leased;
use crate::Envelope;

#[derive(Default)]
pub(super) struct Leases {
    /// All leases by the ids of their messages, delivered to the worker or not.
    by_id: HashMap<String, Lease>,
    /// Messages that only lack a slot.
    pub waiting: VecDeque<Waiting>,
    /// For each group that has a waiting or delivered message, the later ones.
    followers: HashMap<String, VecDeque<Waiting>>,
    /// The changes of leases that wait to be sent to the broker.
    pub outbox: Outbox,
    /// The ids of recently acknowledged messages, by which late copies are recognized.
    pub deleted: Deleted,
}

struct Lease {
    /// The broker's handle for this delivery.
    receipt: String,
    /// When it began or was last extended.
    since: Instant,
    group: Option<String>,
}

pub(super) struct Waiting {
    pub since: Instant,
    pub id: String,
    pub envelope: Envelope,
}

impl Leases {
    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Takes a message, unless it is a copy of one that is held or was just deleted.
    pub(super) fn add(&mut self, message: Leased, group: Option<String>, now: Instant) {
        let Leased { id, receipt, envelope } = message;
        if let Some(lease) = self.by_id.get_mut(&id) {
            // Only the newest receipt is sure to work.
            (lease.receipt, lease.since) = (receipt, now);
            return;
        }
        if self.deleted.contains(&id) {
            return self.outbox.push(Change::Delete, receipt);
        }
        self.by_id.insert(id.clone(), Lease { receipt, since: now, group: group.clone() });
        let message = Waiting { since: now, id, envelope };
        match group.as_ref().and_then(|group| self.followers.get_mut(group)) {
            Some(followers) => followers.push_back(message),
            None => {
                self.followers.extend(group.map(|group| (group, VecDeque::new())));
                self.waiting.push_back(message);
            }
        }
    }

    /// Ends the lease of a message that is no longer waiting. If it is deleted, the next one of its group has its turn.
    /// Otherwise the rest of the group is released too, since the broker redelivers it only when the whole group is
    /// back.
    pub(super) fn end(&mut self, id: &str, change: Change, now: Instant) {
        let Some((id, Lease { receipt, group, .. })) = self.by_id.remove_entry(id) else { return };
        self.outbox.push(change, receipt);
        if change == Change::Delete {
            self.deleted.insert(id);
        }
        let Some((group, mut followers)) = group.and_then(|group| self.followers.remove_entry(&group)) else {
            return;
        };
        if change != Change::Delete {
            followers.into_iter().for_each(|one| self.end(&one.id, Change::Release, now));
        } else if let Some(next) = followers.pop_front() {
            self.waiting.push_back(Waiting { since: now, ..next });
            self.followers.insert(group, followers);
        }
    }

    /// Releases the messages that lack a slot.
    pub(super) fn release_waiting(&mut self, now: Instant) {
        while let Some(message) = self.waiting.pop_front() {
            self.end(&message.id, Change::Release, now);
        }
    }

    /// Releases all messages that were not delivered.
    pub(super) fn release_undelivered(&mut self, now: Instant) {
        self.release_waiting(now);
        for message in std::mem::take(&mut self.followers).into_values().flatten() {
            self.end(&message.id, Change::Release, now);
        }
    }

    /// Extends the leases of at least this age. Returns when the oldest of them began or was last extended.
    pub(super) fn extend(&mut self, age: Duration, now: Instant) -> Option<Instant> {
        let due = self.by_id.values_mut().filter(|lease| lease.since + age <= now);
        due.map(|lease| {
            self.outbox.push(Change::Extend, lease.receipt.clone());
            std::mem::replace(&mut lease.since, now)
        })
        .min()
    }
}
