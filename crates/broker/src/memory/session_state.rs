//! One session of the broker in memory: what it consumes, and the deliveries that count towards its prefetch limit.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio::sync::mpsc;

use super::queue_state::{Entry, Position};
use crate::{Delivery, Error, Event, Prefetch, Settlement, Subscription};

pub(super) struct SessionState {
    pub connection: u64,
    pub prefetch: Prefetch,
    inbox: mpsc::UnboundedSender<Event>,
    /// In the order in which they are served.
    pub subscriptions: Vec<(Arc<str>, Subscription)>,
    /// The deliveries that take a place of the prefetch limit, by their tags.
    pub held: BTreeMap<u64, Held>,
    pub held_by_queue: HashMap<Arc<str>, usize>,
    /// For each queue, how many of these do not count towards the limit, such as tasks that wait for their ETA.
    pub exempt: HashMap<Arc<str>, usize>,
    last_tag: u64,
}

/// A delivery that takes a place: it is unsettled, or [`Settlement::Keep`] has acknowledged it without freeing the
/// place.
pub(super) struct Held {
    pub queue: Arc<str>,
    /// The message and its position in the queue, for requeueing it. `None` after `Keep`.
    pub unsettled: Option<(Position, Entry)>,
    /// Whether it counts towards the limit of its queue. Where limits apply to consumers, it does not after
    /// its consumer has ended.
    pub counts: bool,
}

impl SessionState {
    pub(super) fn new(connection: u64, prefetch: Prefetch, inbox: mpsc::UnboundedSender<Event>) -> Self {
        SessionState {
            connection,
            prefetch,
            inbox,
            subscriptions: Vec::new(),
            held: BTreeMap::new(),
            held_by_queue: HashMap::new(),
            exempt: HashMap::new(),
            last_tag: 0,
        }
    }

    /// Passes an event to the session's owner. If nobody receives them any more, the session is about to close.
    pub(super) fn send(&self, event: Event) {
        let _ = self.inbox.send(event);
    }

    /// Returns whether the session consumed the queue.
    pub(super) fn remove_subscription(&mut self, queue: &str) -> bool {
        let before = self.subscriptions.len();
        self.subscriptions.retain(|(name, _)| **name != *queue);
        self.subscriptions.len() < before
    }

    pub(super) fn has_room(&self, queue: &str) -> bool {
        let of_queue = self.held_by_queue.get(queue).copied().unwrap_or(0);
        let exempt = self.exempt.get(queue).copied().unwrap_or(0);
        let all_exempt: usize = self.exempt.values().sum();
        let held = self.held.len().saturating_sub(all_exempt);
        self.prefetch.room(held, of_queue.saturating_sub(exempt)) > 0
    }

    pub(super) fn deliver(&mut self, queue: &Arc<str>, no_ack: bool, position: Position, entry: Entry) {
        self.last_tag += 1;
        if !no_ack {
            *self.held_by_queue.entry(queue.clone()).or_default() += 1;
            self.held.insert(
                self.last_tag,
                Held { queue: queue.clone(), unsettled: Some((position, entry.clone())), counts: true },
            );
        }
        self.send(Event::Delivery(Delivery {
            tag: self.last_tag,
            redelivered: entry.redelivered,
            exchange: entry.exchange,
            routing_key: entry.routing_key,
            queue: queue.clone(),
            message: entry.message,
        }));
    }

    /// Removes the deliveries whose places a settlement frees.
    pub(super) fn take(&mut self, settlement: Settlement) -> Vec<Held> {
        let taken: Vec<Held> = match settlement {
            Settlement::Keep(tag) => {
                if let Some(held) = self.held.get_mut(&tag) {
                    held.unsettled = None;
                }
                return Vec::new();
            }
            Settlement::Ack(tag) | Settlement::Requeue(tag) | Settlement::Reject(tag) => {
                self.held.remove(&tag).into_iter().collect()
            }
            Settlement::AckThrough(tag) => {
                self.held.extract_if(..=tag, |_, _| true).map(|(_, held)| held).collect()
            }
        };
        for held in taken.iter().filter(|held| held.counts) {
            if let Some(count) = self.held_by_queue.get_mut(&held.queue) {
                *count -= 1;
            }
        }
        taken
    }
}

pub(super) fn session_closed() -> Error {
    Error::Lost("the session is closed".to_owned())
}
