//! Recognizes RabbitMQ's `consumer_timeout`. It takes deliveries back, but destroys no message.

use celeriac_broker::Error;

/// Before 4.3 it closes the channel, and only this text tells that from other failed preconditions.
const CLOSED: &str = "PRECONDITION_FAILED - delivery acknowledgement";
const CANCELLED: &str = "the broker has taken back the running tasks";

/// The reason to reconnect after the timeout has cancelled the consumer of a queue.
pub(crate) fn consumer_timeout(queue: &str) -> Error {
    Error::Lost(format!("{CANCELLED} of {queue}"))
}

pub(crate) fn is_consumer_timeout(error: &Error) -> bool {
    let text = error.to_string();
    text.contains(CLOSED) || text.contains(CANCELLED)
}
