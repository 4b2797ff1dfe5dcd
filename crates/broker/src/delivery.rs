//! What a session receives, and how it answers. A session is one consumer of any number of queues.

use std::sync::Arc;

use celeriac_protocol::Message;
use tokio::sync::mpsc;

use crate::Error;

/// The channel for a session's events. The prefetch limit bounds how many deliveries it contains, and it ends with the
/// session.
pub type Inbox = mpsc::UnboundedReceiver<Event>;

/// What a session receives.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly all events are deliveries")]
pub enum Event {
    /// A message.
    Delivery(Delivery),
    /// The broker has ended the consumption of a queue, because it was deleted or its node has failed.
    Cancelled {
        /// The name of the queue.
        queue: String,
    },
    /// The session is lost. No event follows.
    Lost(Error),
}

/// A message that was delivered and has to be settled.
#[derive(Debug)]
pub struct Delivery {
    /// Identifies the delivery when it is settled. Tags count up from 1 in each session.
    pub tag: u64,
    /// Whether the message was delivered before.
    pub redelivered: bool,
    /// The exchange that the message was published to.
    pub exchange: String,
    /// The routing key that the message was published with.
    pub routing_key: String,
    /// The queue that the message comes from.
    /// [`Session::exempt_from_prefetch`](crate::Session::exempt_from_prefetch) needs this very `Arc`: AMQP
    /// recognises the consumer by it.
    pub queue: Arc<str>,
    /// The message.
    pub message: Message,
}

/// The answer to one or more deliveries. The number is a [`Delivery::tag`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settlement {
    /// Acknowledges a delivery: the broker deletes the message.
    Ack(u64),
    /// Acknowledges a delivery and all unsettled ones of the session with a lower tag.
    AckThrough(u64),
    /// Acknowledges a delivery, but keeps its place in the prefetch count until it is settled once more, in whatever
    /// way. So no further message arrives for it yet. It needs [`kept_places`](crate::Capabilities::kept_places).
    Keep(u64),
    /// Returns the message to its queue.
    Requeue(u64),
    /// Sends the message to the dead-letter exchange of its queue. Without one, it is deleted.
    Reject(u64),
}
