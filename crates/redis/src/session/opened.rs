//! Decodes a message that was taken from a list, or came from a fan-out exchange.

use bytes::Bytes;
use celeriac_broker::Envelope;

/// How many bytes of a message without an envelope are logged.
const LOGGED_BYTES: usize = 200;

pub(super) struct OpenedMessage {
    pub envelope: Envelope,
    /// The message had no envelope of its own.
    pub is_opaque: bool,
}

impl OpenedMessage {
    /// Reads kombu's envelope. A message without one becomes the body of a new envelope, for the receiver to judge.
    pub(super) fn new(queue: &str, payload: Bytes) -> Self {
        match Envelope::decode(payload.clone()) {
            Ok(envelope) => OpenedMessage { envelope, is_opaque: false },
            Err(error) => {
                let start = payload.get(..LOGGED_BYTES).unwrap_or(&payload);
                let start = String::from_utf8_lossy(start).into_owned();
                tracing::error!(queue, %error, "no kombu envelope; delivering the message as it is");
                tracing::debug!(target: "celeriac::arguments", "The message begins with {start:?}");
                let mut envelope = Envelope { routing_key: queue.to_owned(), ..Envelope::default() };
                envelope.message.body = payload;
                OpenedMessage { envelope, is_opaque: true }
            }
        }
    }
}
