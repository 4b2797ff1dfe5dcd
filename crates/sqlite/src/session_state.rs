//! What each *session*, a consumer with one prefetch limit, consumes and holds. Only the database thread has this
//! state, and changes it after each commit. A *source* is a subscribed queue, and the *inbox* takes the deliveries.
//!
//! A *countdown* is a message with a distant ETA, and its *mark* is that time (`store/countdowns.rs`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use celeriac_broker::{Delivery, Envelope, Event, Prefetch};
use tokio::sync::mpsc;

use crate::lease::{FetchedMessage, Lease, Source};
use crate::raw_message;

/// How many countdowns a worker gets in advance. Each one that it holds has to be requeued when it ends.
const MAX_COUNTDOWNS: usize = u16::MAX as usize;

/// The sessions of a connection, by their numbers.
pub(crate) type Sessions = BTreeMap<u64, Session>;

pub(crate) struct Session {
    pub prefetch: Prefetch,
    /// By the ids of their queues.
    pub sources: BTreeMap<i64, Source>,
    /// Whether other messages may overtake a long run of countdowns. Otherwise all arrive in the order of the queue.
    pub passes_countdowns: bool,
    /// Whether it takes no messages for now, so that other consumers get those which it returns.
    pub stands_back: bool,
    /// The unsettled deliveries, by their tags.
    pub held: BTreeMap<u64, Lease>,
    held_by_queue: HashMap<i64, usize>,
    /// How many deliveries of each queue do not count towards the prefetch limit.
    exempt: HashMap<Arc<str>, usize>,
    all_exempt: usize,
    /// The marks of the held countdowns, by their tags.
    marks: HashMap<u64, i64>,
    /// Up to [`MAX_COUNTDOWNS`] of the earliest, as mark and tag.
    earliest: BTreeSet<(i64, u64)>,
    inbox: mpsc::UnboundedSender<Event>,
    last_tag: u64,
    /// The next fetch begins at this queue id, after the source that was served last.
    pub turn: i64,
}

impl Session {
    pub(crate) fn new(prefetch: Prefetch, inbox: mpsc::UnboundedSender<Event>) -> Self {
        Session {
            prefetch,
            sources: BTreeMap::new(),
            passes_countdowns: false,
            stands_back: false,
            held: BTreeMap::new(),
            held_by_queue: HashMap::new(),
            exempt: HashMap::new(),
            all_exempt: 0,
            marks: HashMap::new(),
            earliest: BTreeSet::new(),
            inbox,
            last_tag: 0,
            turn: 0,
        }
    }

    pub(crate) fn consumes(&self, queue_id: i64) -> bool {
        self.sources.contains_key(&queue_id)
    }

    pub(crate) fn source_named(&self, queue: &str) -> Option<&Source> {
        self.sources.values().find(|source| *source.queue == *queue)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.sources.values().any(|source| self.room(source, 0) > 0)
    }

    /// The number of free places for messages of a queue, after a fetch has `taken` some from other queues.
    pub(crate) fn room(&self, source: &Source, taken: usize) -> usize {
        if source.no_ack {
            return usize::MAX;
        }
        if self.stands_back {
            return 0;
        }
        let Prefetch::Queue(_) = self.prefetch else {
            return self.prefetch.room(self.held.len().saturating_sub(self.all_exempt) + taken, 0);
        };
        let held = self.held_by_queue.get(&source.queue_id).copied().unwrap_or(0);
        self.prefetch.room(0, held.saturating_sub(self.exempt.get(&source.queue).copied().unwrap_or(0)))
    }

    /// Changes how many deliveries of these queues do not count towards the prefetch limit.
    pub(crate) fn exempt(&mut self, changes: Vec<(Arc<str>, isize)>) {
        for (queue, change) in changes {
            let count = self.exempt.remove(&queue).unwrap_or(0).saturating_add_signed(change);
            self.exempt.extend((count > 0).then_some((queue, count)));
        }
        self.all_exempt = self.exempt.values().sum();
    }

    /// Once the session holds [`MAX_COUNTDOWNS`], the latest of their ETAs. It then fetches only earlier countdowns.
    pub(crate) fn horizon(&self) -> Option<i64> {
        self.earliest.last().filter(|_| self.earliest.len() >= MAX_COUNTDOWNS).map(|(due, _)| *due)
    }

    pub(crate) fn deliver(&mut self, Source { queue, queue_id, .. }: &Source, messages: Vec<FetchedMessage>) {
        self.turn = queue_id + 1;
        for message in messages {
            self.last_tag += 1;
            if let Some(lease) = message.lease {
                self.held.insert(self.last_tag, lease);
                *self.held_by_queue.entry(lease.queue_id).or_default() += 1;
                if let Some(due) = message.due.filter(|_| self.passes_countdowns) {
                    self.marks.insert(self.last_tag, due);
                    self.earliest.insert((due, self.last_tag));
                    if self.earliest.len() > MAX_COUNTDOWNS {
                        self.earliest.pop_last();
                    }
                }
            }
            let payload = bytes::Bytes::from(message.payload);
            let envelope = Envelope::decode(payload.clone()).unwrap_or_else(|error| {
                tracing::error!(queue = &**queue, %error, "no kombu envelope; delivering the message as it is");
                raw_message::wrap(payload, queue)
            });
            self.send(Event::Delivery(Delivery {
                tag: self.last_tag,
                redelivered: message.redelivered || envelope.redelivered,
                exchange: envelope.exchange,
                routing_key: envelope.routing_key,
                queue: queue.clone(),
                message: envelope.message,
            }));
        }
    }

    pub(crate) fn settled(&mut self, tags: &[u64]) {
        for tag in tags {
            let Some(lease) = self.held.remove(tag) else { continue };
            if let Some(due) = self.marks.remove(tag) {
                self.earliest.remove(&(due, *tag));
            }
            if let Some(count) = self.held_by_queue.get_mut(&lease.queue_id) {
                *count -= 1;
                if *count == 0 {
                    self.held_by_queue.remove(&lease.queue_id);
                }
            }
        }
    }

    pub(crate) fn subscribed(&mut self, source: Source) {
        self.sources.entry(source.queue_id).or_insert(source);
    }

    pub(crate) fn unsubscribed(&mut self, queue_id: i64) {
        self.sources.remove(&queue_id);
    }

    /// Call this when a queue was deleted.
    pub(crate) fn cancelled(&mut self, queue_id: i64) {
        if let Some(source) = self.sources.remove(&queue_id) {
            self.send(Event::Cancelled { queue: source.queue.to_string() });
        }
    }

    /// If nobody reads the inbox any more, the session is about to close.
    pub(crate) fn send(&self, event: Event) {
        let _ = self.inbox.send(event);
    }
}
