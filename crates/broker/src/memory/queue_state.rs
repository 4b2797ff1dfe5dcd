//! One queue of the broker in memory: its messages by priority and age, and when they expire.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use celeriac_protocol::Message;
use tokio::time::Instant;

use crate::Queue;

pub(super) struct QueueState {
    pub declared: Queue,
    /// The connection that an exclusive queue belongs to.
    pub owner: Option<u64>,
    /// The sessions that consume it, in the order in which they are served.
    pub consumers: VecDeque<u64>,
    pub exclusive_consumer: bool,
    unused_since: Instant,
    ready: BTreeMap<Position, Entry>,
    deadlines: BTreeSet<(Instant, Position)>,
    next: u64,
}

/// The position of a message in its queue. A requeued message returns to its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// 255 minus the priority, so that the highest priority is first.
    rank: u8,
    number: u64,
}

/// A message in a queue or held by a session.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub message: Message,
    pub exchange: String,
    pub routing_key: String,
    pub redelivered: bool,
    deadline: Option<Instant>,
}

impl Entry {
    pub(super) fn new(message: Message, exchange: &str, routing_key: &str) -> Self {
        let (exchange, routing_key) = (exchange.to_owned(), routing_key.to_owned());
        Entry { message, exchange, routing_key, redelivered: false, deadline: None }
    }
}

impl QueueState {
    pub(super) fn new(declared: Queue, owner: Option<u64>, now: Instant) -> Self {
        QueueState {
            declared,
            owner,
            consumers: VecDeque::new(),
            exclusive_consumer: false,
            unused_since: now,
            ready: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            next: 0,
        }
    }

    /// Appends a message behind those of its priority.
    pub(super) fn push(&mut self, mut entry: Entry, now: Instant) {
        let properties = &entry.message.properties;
        let priority = self.declared.max_priority.map_or(0, |max| properties.priority.unwrap_or(0).min(max));
        let own =
            properties.expiration.as_deref().and_then(|text| text.parse().ok()).map(Duration::from_millis);
        let ttl = [own, self.declared.message_ttl].into_iter().flatten().min();
        entry.deadline = ttl.and_then(|ttl| now.checked_add(ttl));
        let position = Position { rank: u8::MAX - priority, number: self.next };
        self.next += 1;
        self.insert(position, entry);
    }

    /// Returns a message to its old position.
    pub(super) fn requeue(&mut self, position: Position, entry: Entry) {
        self.insert(position, Entry { redelivered: true, ..entry });
    }

    fn insert(&mut self, position: Position, entry: Entry) {
        if let Some(deadline) = entry.deadline {
            self.deadlines.insert((deadline, position));
        }
        self.ready.insert(position, entry);
    }

    pub(super) fn pop(&mut self) -> Option<(Position, Entry)> {
        let (position, entry) = self.ready.pop_first()?;
        if let Some(deadline) = entry.deadline {
            self.deadlines.remove(&(deadline, position));
        }
        Some((position, entry))
    }

    /// Removes one message that has expired.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<Entry> {
        let due = self.deadlines.first().copied().filter(|(deadline, _)| *deadline <= now)?;
        self.deadlines.remove(&due);
        self.ready.remove(&due.1)
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Entry> {
        self.ready.values()
    }

    pub(super) fn len(&self) -> usize {
        self.ready.len()
    }

    pub(super) fn purge(&mut self) -> usize {
        self.deadlines.clear();
        std::mem::take(&mut self.ready).len()
    }

    pub(super) fn mark_used(&mut self, now: Instant) {
        self.unused_since = now;
    }

    /// When the queue is deleted, unless it is used before.
    pub(super) fn expires_at(&self) -> Option<Instant> {
        let expires = self.declared.expires.filter(|_| self.consumers.is_empty())?;
        self.unused_since.checked_add(expires)
    }

    /// When the queue or its next message expires.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let message = self.deadlines.first().map(|(deadline, _)| *deadline);
        [message, self.expires_at()].into_iter().flatten().min()
    }
}
