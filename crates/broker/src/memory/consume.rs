//! Subscriptions, deliveries and settlements of the broker in memory.
//!
//! `id` names a session, which consumes several queues under one prefetch limit. With `counts_by_queue`, the limit
//! applies to each of its consumers instead, as on RabbitMQ. *Exempt* deliveries, such as tasks with an ETA, do not
//! count towards it.

use std::sync::Arc;

use tokio::time::Instant;

use super::session_state::{Held, session_closed};
use super::state::{State, refused};
use crate::{DeathReason, Error, Event, Prefetch, Settlement, Subscription};

impl State {
    pub(super) fn subscribe(&mut self, id: u64, subscription: &Subscription) -> Result<(), Error> {
        if subscription.offset.is_some() {
            return Err(Error::Unsupported { transport: "memory", what: "start at an offset" });
        }
        let name: Arc<str> = subscription.queue.as_str().into();
        let session = self.sessions.get_mut(&id).ok_or_else(session_closed)?;
        let queue = self.queues.get_mut(&name).ok_or_else(|| Error::NotFound(format!("queue {name}")))?;
        if queue.owner.is_some_and(|owner| owner != session.connection) {
            return Err(refused(&name));
        }
        if session.subscriptions.iter().any(|(known, _)| *known == name) {
            return Ok(());
        }
        if queue.exclusive_consumer || (subscription.exclusive && !queue.consumers.is_empty()) {
            return Err(refused(&name));
        }
        queue.exclusive_consumer = subscription.exclusive;
        queue.consumers.push_back(id);
        session.subscriptions.push((name.clone(), subscription.clone()));
        self.dispatch(&name);
        Ok(())
    }

    pub(super) fn unsubscribe(&mut self, id: u64, name: &str) -> Result<(), Error> {
        let session = self.sessions.get_mut(&id).ok_or_else(session_closed)?;
        if session.remove_subscription(name) {
            // The limit belonged to this consumer, so its deliveries do not count against a later one.
            if self.counts_by_queue {
                for held in session.held.values_mut().filter(|held| *held.queue == *name) {
                    held.counts = false;
                }
                session.held_by_queue.remove(name);
                session.exempt.remove(name);
            }
            self.remove_consumer(id, name);
            self.consumer_removed(name);
        }
        Ok(())
    }

    /// Ends the consumers of a queue and requeues what they hold. Tests imitate RabbitMQ's `consumer_timeout` by this.
    pub(super) fn time_out(&mut self, name: &str) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        let mut taken = Vec::new();
        queue.exclusive_consumer = false;
        for id in std::mem::take(&mut queue.consumers) {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            session.remove_subscription(name);
            taken.extend(session.held.extract_if(.., |_, held| *held.queue == *name));
            session.held_by_queue.remove(name);
            session.exempt.remove(name);
            session.send(Event::Cancelled { queue: name.to_owned() });
        }
        for (_, held) in taken {
            self.requeue(held);
        }
    }

    fn remove_consumer(&mut self, id: u64, name: &str) {
        if let Some(queue) = self.queues.get_mut(name) {
            queue.consumers.retain(|consumer| *consumer != id);
            queue.exclusive_consumer = false;
        }
    }

    /// Deletes an auto-delete queue that has lost its last consumer, or starts the expiry timer of any other.
    fn consumer_removed(&mut self, name: &str) {
        let Some(queue) = self.queues.get_mut(name).filter(|queue| queue.consumers.is_empty()) else {
            return;
        };
        queue.mark_used(Instant::now());
        if queue.declared.auto_delete {
            self.delete_queue(name);
        } else {
            self.set_timer(name);
        }
    }

    pub(super) fn effective_prefetch(&self, prefetch: Prefetch) -> Prefetch {
        match prefetch {
            Prefetch::Session(count) if self.counts_by_queue => Prefetch::Queue(count),
            prefetch => prefetch,
        }
    }

    pub(super) fn set_prefetch(&mut self, id: u64, prefetch: Prefetch) -> Result<(), Error> {
        self.sessions.get_mut(&id).ok_or_else(session_closed)?.prefetch = prefetch;
        self.dispatch_to(id);
        Ok(())
    }

    pub(super) fn exempt(&mut self, id: u64, changes: &[(Arc<str>, isize)]) -> Result<(), Error> {
        let session = self.sessions.get_mut(&id).ok_or_else(session_closed)?;
        for (queue, change) in changes {
            let exempt = session.exempt.entry(queue.clone()).or_default();
            *exempt = exempt.saturating_add_signed(*change);
        }
        self.dispatch_to(id);
        Ok(())
    }

    pub(super) fn settle(&mut self, id: u64, settlements: &[Settlement]) -> Result<(), Error> {
        for settlement in settlements {
            let session = self.sessions.get_mut(&id).ok_or_else(session_closed)?;
            for held in session.take(*settlement) {
                match settlement {
                    Settlement::Ack(_) | Settlement::AckThrough(_) | Settlement::Keep(_) => {}
                    Settlement::Requeue(_) => self.requeue(held),
                    Settlement::Reject(_) => {
                        if let Some((_, entry)) = held.unsettled {
                            self.dead_letter(&held.queue, entry, DeathReason::Rejected);
                        }
                    }
                }
            }
        }
        self.dispatch_to(id);
        Ok(())
    }

    /// Returns a delivery to its old position, unless `Settlement::Keep` has acknowledged it already.
    fn requeue(&mut self, held: Held) {
        let Held { queue: name, unsettled: Some((position, entry)), .. } = held else { return };
        if let Some(queue) = self.queues.get_mut(&name) {
            queue.requeue(position, entry);
            self.dispatch(&name);
            self.set_timer(&name);
        }
    }

    /// Ends a session. With an error, the session is told that it is lost.
    pub(super) fn close_session(&mut self, id: u64, lost: Option<Error>) {
        let Some(session) = self.sessions.remove(&id) else { return };
        // All of its consumers end first, so that nothing is requeued to the session itself.
        for (name, _) in &session.subscriptions {
            self.remove_consumer(id, name);
        }
        if let Some(error) = lost {
            session.send(Event::Lost(error));
        }
        for (_, held) in session.held {
            self.requeue(held);
        }
        for (name, _) in session.subscriptions {
            self.consumer_removed(&name);
        }
    }

    /// Delivers to a session what its prefetch limit allows, from its queues in turn.
    fn dispatch_to(&mut self, id: u64) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if !session.subscriptions.is_empty() {
            session.subscriptions.rotate_left(1);
        }
        let names: Vec<_> = session.subscriptions.iter().map(|(name, _)| name.clone()).collect();
        for name in names {
            self.dispatch(&name);
        }
    }

    /// Delivers the messages of a queue to consumers with free places, in turn.
    pub(super) fn dispatch(&mut self, name: &Arc<str>) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        // How many consumers in a row had no free place.
        let mut passed = 0;
        while passed < queue.consumers.len() && queue.len() > 0 {
            queue.consumers.rotate_left(1);
            let Some(session) = queue.consumers.back().and_then(|id| self.sessions.get_mut(id)) else {
                return;
            };
            let no_ack = session.subscriptions.iter().any(|(known, options)| known == name && options.no_ack);
            if !no_ack && !session.has_room(name) {
                passed += 1;
                continue;
            }
            passed = 0;
            if let Some((position, entry)) = queue.pop() {
                session.deliver(name, no_ack, position, entry);
            }
        }
    }
}
