//! Hands the messages that a session has taken to its receiver.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use celeriac_broker::lock::lock;
use celeriac_broker::{Delivery, Envelope, Error, Event, Settlement};
use tokio::task::JoinError;

use super::Consumer;
use crate::session::held::{ConsumedQueue, Held, HeldMessage, MAX_FETCH};
use crate::session::large::{Attempt, Fetched};
use crate::session::opened::OpenedMessage;
use crate::session::session_leases::{Batch, Taken};

/// For how many recent deliveries the session remembers kombu's `delivery_tag`, by which a worker recognizes a message
/// that a Redis failover delivers again.
const MAX_PUBLICATIONS: usize = 4 * MAX_FETCH;

impl Consumer {
    /// Delivers what a script has fetched, and cancels deleted queues. `queues` is the request, each with its limit.
    pub(super) async fn deliver_batch(
        &mut self,
        queues: &[(ConsumedQueue, usize)],
        batch: Batch,
    ) -> Result<(), Error> {
        for (queue, messages) in batch.groups {
            let Some((queue, _)) = queues.get(queue) else {
                return Err(Error::Lost("unexpected reply from Redis".to_owned()));
            };
            for message in messages {
                match message {
                    Taken::Message(payload) => self.deliver_leased(queue, payload).await?,
                    Taken::TooLarge(size) => {
                        // The message is leased, but has to be fetched over a socket of its own (`finish_fetch`).
                        let tag = self.held.add_unfetched(queue.name.clone());
                        self.large.start(tag, self.leases.name(tag), queue.clone(), size);
                    }
                }
            }
        }
        self.log_invalid_queues(queues, batch.invalid);
        for queue in batch.deleted {
            let _ = self.inbox.send(Event::Cancelled { queue: queue.clone() });
            // The session no longer blocks on the lists of that queue.
            self.line.remove(|name| name == queue);
            self.polling.candidates.remove(&queue);
            self.queues.remove_deleted(&queue).await?;
        }
        Ok(())
    }

    /// Logs invalid queues once until they are valid again. `checked` are the queues that the script has read.
    fn log_invalid_queues(&mut self, checked: &[(ConsumedQueue, usize)], invalid: HashSet<String>) {
        for queue in invalid.difference(&self.invalid_queues) {
            tracing::error!(
                "{queue}: skipping a key of this queue that is not a list; rename or delete that key"
            );
        }
        self.invalid_queues.retain(|name| !checked.iter().any(|(queue, _)| *queue.name == **name));
        self.invalid_queues.extend(invalid);
    }

    async fn deliver_leased(&mut self, queue: &ConsumedQueue, payload: Bytes) -> Result<(), Error> {
        let held = Held { queue: queue.name.clone(), message: HeldMessage::Leased };
        let tag = self.held.add((!queue.no_ack).then_some(held));
        self.deliver_opened(tag, queue, OpenedMessage::new(&queue.name, payload)).await
    }

    async fn deliver_opened(
        &mut self,
        tag: u64,
        queue: &ConsumedQueue,
        OpenedMessage { envelope, is_opaque }: OpenedMessage,
    ) -> Result<(), Error> {
        // An opaque message came without kombu's envelope. Its lease gets one, so that Python workers can restore it.
        if is_opaque && !queue.no_ack {
            self.leases.replace(tag, &envelope).await?;
        }
        self.deliver(tag, &queue.name, envelope, /* redelivered */ false);
        Ok(())
    }

    /// Delivers a large message whose fetch has ended.
    pub(crate) async fn finish_fetch(&mut self, attempt: Result<Attempt, JoinError>) -> Result<(), Error> {
        let fetched = self.large.finish(attempt, &mut self.held, &mut self.polling);
        let Some(Fetched { tag, queue, message }) = fetched else { return Ok(()) };
        if queue.no_ack || message.is_none() {
            // The receiver will not settle it: the queue needs no acknowledgements, or the lease no longer exists.
            self.held.settle(&[Settlement::Ack(tag)], &mut self.pending);
        }
        match message {
            Some(message) => self.deliver_opened(tag, &queue, message).await,
            None => Ok(()),
        }
    }

    /// Delivers messages of fan-out exchanges, as far as there is room.
    pub(crate) fn deliver_buffered(&mut self) {
        loop {
            let has_room = |name: &str| self.queues.get(name).is_some_and(|queue| self.held.room(queue) > 0);
            let message = self.signals.with_fanout(|buffer| buffer.take(Instant::now(), has_room));
            let Some(message) = message else { return };
            let no_ack = self.queues.get(&message.queue).is_some_and(|queue| queue.no_ack);
            let payload = HeldMessage::Buffered(message.payload.clone());
            let held = Held { queue: message.queue.clone(), message: payload };
            let tag = self.held.add((!no_ack).then_some(held));
            let OpenedMessage { envelope, .. } = OpenedMessage::new(&message.queue, message.payload);
            self.deliver(tag, &message.queue, envelope, message.redelivered);
        }
    }

    fn deliver(&self, tag: u64, queue: &Arc<str>, envelope: Envelope, redelivered: bool) {
        let mut publications = lock(&self.publications);
        publications.truncate(MAX_PUBLICATIONS - 1);
        publications.push_front((tag, envelope.delivery_tag));
        drop(publications);
        // Without a receiver the session is about to close, and requeues the message.
        let _ = self.inbox.send(Event::Delivery(Delivery {
            tag,
            redelivered: redelivered || envelope.redelivered,
            exchange: envelope.exchange,
            routing_key: envelope.routing_key,
            queue: queue.clone(),
            message: envelope.message,
        }));
    }
}
