//! Sends the message of an unfinished task again. Retries and callbacks go through `base/outbox.rs` instead.
//!
//! An attempt that fails without an answer may still have left a copy, so each further attempt risks a second run. Giving
//! up risks a loss, unless the worker still holds the delivery and can requeue that.
//!
//! | message | further attempts | after a failure, the caller |
//! |---|---|---|
//! | [`Resend::FromStore`] | until the broker is back | logs the loss |
//! | [`Resend::Counted`] | as many as for any call | requeues the delivery |
//! | [`Resend::Continuation`] | only after a refusal, and if the task can expire | requeues the delivery |
//! | [`Resend::Countdown`] | none | keeps the delivery |
//!
//! The last two are published with AMQP's flag `mandatory`, so that a missing queue is an error. `request/headers.rs`
//! has the headers that a copy loses. An unknown task is never copied: its own delivery returns to its queue.

use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use celeriac_broker::{Address, Error, Published};
use celeriac_protocol::{Message, TaskMessage};
use tokio::time::sleep;

use super::producer::Producer;
use crate::error::SendError;
use crate::request::{Origin, RequestInfo};

/// The first and the longest time between two attempts for a continuation, or for a message from the store.
const PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// What is sent again, and where to.
pub(crate) enum Resend<'a> {
    /// A message from the limit store, to this queue. It is not announced as a new call.
    FromStore(&'a str, &'a Message),
    /// A copy whose header counts the workers that have died with its task, to the end of its queue.
    Counted(&'a Origin, &'a TaskMessage),
    /// A copy that continues a task from its checkpoint, to the end of its queue.
    Continuation(&'a RequestInfo),
    /// A fresh copy of a task that waits for its ETA, before the delivery limit of this queue drops the message.
    Countdown(&'a str, Box<Message>),
}

/// Sends a message with the attempts that its kind allows. After an error, the broker may or may not have it.
pub(crate) async fn resend(producer: &Producer, what: Resend<'_>) -> Result<(), SendError> {
    match what {
        Resend::FromStore(queue, message) => send_from_store(producer, queue, message).await,
        Resend::Counted(origin, message) => {
            // Its own exchange may route to other queues as well.
            let direct =
                Origin { exchange: String::new(), routing_key: origin.queue.to_string(), ..origin.clone() };
            producer.forward(&direct, message.clone()).await
        }
        Resend::Continuation(info) => send_continuation(producer, info).await,
        Resend::Countdown(queue, copy) => {
            let sent = producer.publisher().publish(&Address::queue(queue).mandatory(), *copy).await;
            match sent.map_err(SendError::Broker)? {
                Published::Accepted => Ok(()),
                Published::Returned => Err(SendError::Broker(Error::NotFound(format!("the queue {queue}")))),
            }
        }
    }
}

async fn send_from_store(producer: &Producer, queue: &str, message: &Message) -> Result<(), SendError> {
    let mut pauses = Backoff::new(PAUSE, LONGEST_PAUSE);
    loop {
        match producer.publisher().publish(&Address::queue(queue), message.clone()).await {
            Ok(_) => return Ok(()),
            Err(error) if error.is_recoverable() => sleep(pauses.pause()).await,
            Err(error) => return Err(SendError::Broker(error)),
        }
    }
}

/// Only a refusal is tried again, because any other failure may have left a copy. A task without `expires` does not
/// wait for that, since its caller can requeue the delivery instead.
async fn send_continuation(producer: &Producer, info: &RequestInfo) -> Result<(), SendError> {
    let (mut has_warned, mut pauses) = (false, Backoff::new(PAUSE, LONGEST_PAUSE));
    loop {
        match producer.copy_to(&info.origin.queue, info.continuation()).await {
            Err(SendError::Broker(error @ Error::NotAccepted(_))) if info.headers.expires.is_some() => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("Task {} waits for room in its queue: {error}", info.label());
                }
                sleep(pauses.pause()).await;
            }
            sent => return sent,
        }
    }
}
