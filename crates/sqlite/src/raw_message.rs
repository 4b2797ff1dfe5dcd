//! Payloads in kombu's table that are no envelopes.

use bytes::Bytes;
use celeriac_broker::Envelope;

/// Wraps a payload that has no envelope of kombu. All of it becomes the body of the message, and the consumer
/// decides what to do with it.
pub(crate) fn wrap(payload: Bytes, queue: &str) -> Envelope {
    let mut envelope = Envelope { routing_key: queue.to_owned(), ..Envelope::default() };
    envelope.message.body = payload;
    envelope
}
