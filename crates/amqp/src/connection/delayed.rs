//! Declares native delayed delivery, as kombu does (`kombu/transport/native_delayed_delivery.py`).
//!
//! A delayed message passes a chain of *levels*, from the highest to 0. Level n is a topic exchange and a queue that
//! holds messages for 2ⁿ seconds. The routing key starts with the delay in binary, one word for each level: at a 1 the
//! message waits in the level's queue, and at a 0 it skips to the next level. Behind level 0, [`EXCHANGE`] delivers it.

use std::time::Duration;

use celeriac_broker::delayed::{EXCHANGE, LEVELS, LONGEST_KEY, level, pattern, queue_key};
use celeriac_broker::{Binding, Error, Exchange, ExchangeKind, Queue, QueueKind, Topology};

use super::operation_channel::OperationChannel;
use crate::link::Link;
use crate::wire::method::Method;

/// Only one declaration in so many levels waits for its answer. A single wait for all would time out on a busy broker.
const TOGETHER: usize = 4;

/// Declares the levels with queues of this `kind`, and binds the task queues to their end.
pub(super) async fn declare_delayed(link: &Link, kind: QueueKind, queues: &Topology) -> Result<(), Error> {
    match declare_levels(link, Some(kind)).await {
        // The queues exist with another type, which the first worker or client has chosen.
        Err(Error::Precondition(reason)) if reason.contains("inequivalent arg") => {
            tracing::debug!("the queues of delayed delivery are used as they are: {reason}");
            declare_levels(link, None).await?;
        }
        declared => declared?,
    }
    // A refusal for one queue does not keep the other queues from their bindings.
    let mut refused = None;
    for queue in &queues.queues {
        match bind_queue(link, &queue.name, queues).await {
            Err(error) if !error.is_recoverable() => refused = refused.or(Some(error)),
            bound => bound?,
        }
    }
    refused.map_or(Ok(()), Err)
}

/// Stops delayed messages with the keys of these bindings from reaching the exchanges of these bindings.
pub(super) async fn unbind_delayed(link: &Link, bindings: &[Binding]) -> Result<(), Error> {
    for Binding { exchange, routing_key, .. } in bindings {
        // The frame: AMQP's class and method id, a reserved 0, destination, source, key, flags, and no arguments.
        // The flag 1 sets `no-wait`, because the answer's id is not the request's plus one, as the client expects. The
        // look-up of an exchange below waits instead, and reports a refusal.
        let unbind =
            Method::new("exchange.unbind", (40, 40)).u16(0).short("the exchange's name", exchange)?;
        let unbind = unbind.short("the exchange's name", EXCHANGE)?;
        let unbind = unbind.short("the binding's key", &pattern(routing_key))?.bytes(&[1]).long(&[]);
        let channel = OperationChannel::take(link).await?;
        channel.channel.send([unbind])?;
        channel.find_exchange(&Exchange::new(EXCHANGE, ExchangeKind::Topic)).await?;
        channel.keep(); // for the next operation
    }
    Ok(())
}

/// Binds a queue to the exchanges that deliver its delayed messages.
async fn bind_queue(link: &Link, queue: &str, queues: &Topology) -> Result<(), Error> {
    let channel = OperationChannel::take(link).await?;
    // celeriac's keys end with a word for the queue, in place of the last bit. Level 0 delivers them directly.
    let queue_word = queue_key(queue);
    let level_key = key(0, &queue_word);
    // No message can have a longer key, so the bindings are of no use then.
    if level_key.len() <= LONGEST_KEY {
        channel.bind(&Binding::new(queue, level(0), level_key)).await?;
        // If a Celery worker retries the task, its message has the bits of a new delay before this key, and
        // passes all levels.
        channel.bind(&Binding::new(queue, EXCHANGE, pattern(&queue_word))).await?;
    }
    // Celery's delayed messages go through the queue's own exchanges. A direct exchange cannot match a key that begins
    // with a delay, so Celery's clients do not delay its messages.
    let is_direct = |name: &str| {
        let known = queues.exchanges.iter().find(|exchange| exchange.name == name);
        known.is_none_or(|exchange| exchange.kind == ExchangeKind::Direct)
    };
    for Binding { exchange, routing_key, .. } in
        queues.bindings.iter().filter(|binding| binding.queue == queue)
    {
        if !is_direct(exchange) {
            let key = pattern(routing_key);
            channel.bind_exchange(EXCHANGE, exchange, &key).await?;
            channel.bind(&Binding::new(queue, exchange, key)).await?;
        }
    }
    channel.keep();
    Ok(())
}

/// Declares the exchanges and queues of all levels. Without a `kind`, the queues exist already and are left alone.
async fn declare_levels(link: &Link, kind: Option<QueueKind>) -> Result<(), Error> {
    let mut channel = OperationChannel::take(link).await?;
    for number in (0..LEVELS).rev() {
        channel.no_wait = number % TOGETHER != 0;
        channel.declare_exchange(&Exchange::new(level(number), ExchangeKind::Topic)).await?;
        channel.no_wait = true;
        if let Some(kind) = kind {
            channel.declare_queue(&level_queue(number, kind)).await?;
            channel.bind(&Binding::new(level(number), level(number), key(number, "1.#"))).await?;
        }
    }
    for number in (1..LEVELS).rev() {
        channel.no_wait = number % TOGETHER != 0;
        channel.bind_exchange(&level(number), &level(number - 1), &key(number, "0.#")).await?;
    }
    channel.no_wait = false;
    channel.declare_exchange(&Exchange::new(EXCHANGE, ExchangeKind::Topic)).await?;
    channel.bind_exchange(&level(0), EXCHANGE, &key(0, "0.#")).await?;
    channel.keep();
    Ok(())
}

/// The queue of a level. Messages leave it for the next level when they expire.
fn level_queue(number: usize, kind: QueueKind) -> Queue {
    let next = if number == 0 { EXCHANGE.to_owned() } else { level(number - 1) };
    let mut queue = Queue {
        kind,
        message_ttl: Some(Duration::from_secs(1 << number)),
        dead_letter_exchange: Some(next),
        ..Queue::new(level(number))
    };
    queue.arguments.insert("x-overflow", "reject-publish");
    match kind {
        QueueKind::Quorum => queue.arguments.insert("x-dead-letter-strategy", "at-least-once"),
        _ => queue.arguments.insert("x-queue-type", "classic"),
    };
    queue
}

/// The binding pattern that ignores the bits of higher levels and continues with `rest`, which begins with
/// the bit of this level.
fn key(number: usize, rest: &str) -> String {
    "*.".repeat(LEVELS - 1 - number) + rest
}
