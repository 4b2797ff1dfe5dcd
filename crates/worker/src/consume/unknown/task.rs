//! One task that waits, and what its copy tells the next worker.
//!
//! Each header has the number of retries, because a retry inherits all headers.

use std::time::Duration;

use celeriac_broker::{
    Address, Delivery, Error, ExchangeKind, Published, PublisherConnection, Queue, QueueKind, delayed,
};
use celeriac_protocol::{Message, TaskMessage, Value};
use tokio::time::Instant;

use crate::acks::AckHandle;
use crate::request::{Origin, Unregistered, forget_delay};
use crate::shared::Consumer;

/// The header `RETRIES:MILLISECONDS`, with the time of the first delivery.
const SINCE: &str = "celeriac_unknown_since";
/// The header of a copy whose task may have run before. A resumable task continues only then.
const REDELIVERED: &str = "celeriac_redelivered";

pub(in crate::consume) struct Unknown {
    pub message: TaskMessage,
    pub origin: Origin,
    pub ack: AckHandle,
    copy: Message,
    /// Whether its queue drops its oldest message when it is full.
    may_evict: bool,
    /// When it has arrived here, how long it had waited by then, and how long it may.
    arrival: Instant,
    before: Duration,
    limit: Duration,
    _counted: Unregistered,
}

fn limit(consumer: &Consumer) -> Duration {
    consumer.producer.extra_config().celeriac_wait_for_unknown
}

/// Whether a queue drops its oldest message when it is full.
pub(in crate::consume) fn evicts(queue: &Queue) -> bool {
    let argument = |name| queue.arguments.get(name);
    (argument("x-max-length").is_some() || argument("x-max-length-bytes").is_some())
        && argument("x-overflow").and_then(Value::as_str).is_none_or(|overflow| overflow == "drop-head")
}

/// Makes a received message fit to be sent to its queue again, without its counts of deliveries.
pub(in crate::consume) fn forget_counts(copy: &mut Message) {
    ["x-delivery-count", "x-acquired-count"].into_iter().for_each(|count| drop(copy.headers.remove(count)));
    // RabbitMQ refuses the name of another user.
    copy.properties.user_id = None;
}

/// Marks the copy of a redelivered message as redelivered.
pub(in crate::consume) fn restore(consumer: &Consumer, delivery: &mut Delivery) {
    if !limit(consumer).is_zero() {
        let number = |name| delivery.message.headers.get(name).and_then(Value::as_i64);
        delivery.redelivered |=
            number(REDELIVERED).is_some_and(|retries| retries == number("retries").unwrap_or(0));
    }
}

/// The message of a delivery as it came, if its task may be unknown and may wait.
pub(in crate::consume) fn original(consumer: &Consumer, delivery: &Delivery) -> Option<Message> {
    let name = || delivery.message.headers.get("task").and_then(Value::as_str);
    if limit(consumer).is_zero() || name().is_some_and(|name| consumer.tasks.get(name).is_some()) {
        return None;
    }
    // Other workers have got a broadcast or the message of a stream already.
    let is_shared = consumer.queues.lock().iter().any(|queue| {
        *queue.name() == *delivery.queue
            && queue.exchange.kind != ExchangeKind::Fanout
            && queue.queue.kind != QueueKind::Stream
    });
    let mut message = is_shared.then(|| delivery.message.clone())?;
    if delayed::has_delayed(&delivery.exchange) {
        forget_delay(&mut message.headers);
    }
    Some(message)
}

impl Unknown {
    pub(in crate::consume) fn new(
        consumer: &Consumer,
        mut copy: Message,
        (message, origin, ack): (TaskMessage, Origin, AckHandle),
    ) -> Self {
        let (now, retries) = (consumer.producer.now().timestamp_millis(), message.headers.retries);
        let prefix = format!("{retries}:");
        let since =
            copy.headers.get(SINCE).and_then(|since| since.as_str()?.strip_prefix(&prefix)?.parse().ok());
        // A time in the future comes from another machine's clock.
        let since = since.map_or(now, |since: i64| since.min(now));
        copy.headers.insert(SINCE, format!("{prefix}{since}"));
        if origin.redelivered {
            copy.headers.insert(REDELIVERED, retries);
        }
        forget_counts(&mut copy);
        let is_its_queue = |queue: &Queue| *queue.name == *origin.queue;
        let may_evict =
            consumer.queues.lock().iter().any(|one| is_its_queue(&one.queue) && evicts(&one.queue));
        Unknown {
            may_evict,
            _counted: consumer.requests.count_unregistered(&origin.queue),
            message,
            origin,
            ack,
            copy,
            arrival: Instant::now(),
            before: Duration::from_millis(now.abs_diff(since)),
            limit: limit(consumer),
        }
    }

    pub(super) async fn send_copy(&self, publisher: &PublisherConnection) -> Result<Published, Error> {
        let queue = &*self.origin.queue;
        if self.may_evict && publisher.connection().await?.queue_len(queue).await? > 0 {
            return Err(Error::NotAccepted(
                "it has a maximum length, and could drop another task".to_owned(),
            ));
        }
        publisher.publish(&Address::queue(queue).mandatory(), self.copy.clone()).await
    }

    pub(super) fn waited(&self) -> Duration {
        self.before.saturating_add(self.arrival.elapsed())
    }

    pub(in crate::consume) fn left(&self) -> Duration {
        self.limit.saturating_sub(self.waited())
    }
}
