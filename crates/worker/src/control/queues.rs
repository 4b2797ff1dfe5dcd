//! Adds, cancels, pauses and shows the consumed queues.

mod options;

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Exchange, Queue, QueueKind};
use celeriac_protocol::{Map, Value};

use super::arguments::{Arguments, cut};
use super::error::{Answer, CommandError, invalid, ok};
use crate::broker::topology::TaskQueue;
use crate::shared::Consumer;

/// The most queues that a worker consumes.
const LIMIT: usize = 1000;
const DECLARE_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds a queue, which is consumed now and after every reconnect. Celery answers before it declares the
/// queue. This worker returns an error if the broker refuses the queue, and does not add it: the broker would
/// refuse it again after each reconnect.
pub(super) async fn add_consumer(consumer: Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let name = options::name(&mut arguments, "queue")?.ok_or_else(|| invalid("the queue's name is empty"))?;
    let answer = format!("add consumer {name}");
    if consumer.queues.lock().iter().any(|known| known.name() == name) {
        return ok(answer);
    }
    let queue = task_queue(&consumer, &name, arguments)?;
    match consumer.connection() {
        Ok(connection) => {
            match tokio::time::timeout(DECLARE_TIMEOUT, connection.declare(&queue.topology())).await {
                Ok(Ok(())) => {}
                Ok(Err(Error::Lost(reason))) => {
                    tracing::warn!("{} will be declared after reconnecting: {reason}", queue.name())
                }
                Ok(Err(error)) => return Err(invalid(cut(&error.to_string()))),
                Err(_) => return Err(invalid("the broker does not answer")),
            }
        }
        Err(error) => tracing::debug!("{} is declared later: {error}", queue.name()),
    }
    if consumer.queues.count() >= LIMIT {
        return Err(invalid(format!("the worker already consumes from {LIMIT} queues, which is the limit")));
    }
    consumer.queues.add(queue);
    ok(answer)
}

pub(super) fn cancel_consumer(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let name = arguments.text("queue")?;
    tracing::info!("Canceling queue {}", cut(&name));
    let answer = ok(format!("no longer consuming from {}", cut(&name)));
    // With Celery 5.7, the name may be an alias of a queue. `queue_to_cancel` resolves that.
    consumer.queues.cancel(&consumer.installed.queue_to_cancel(&name));
    answer
}

pub(super) fn set_paused(consumer: &Arc<Consumer>, mut arguments: Arguments, is_paused: bool) -> Answer {
    // Other types are not converted, because later workers read the stored request itself, and accept only text.
    let Value::String(name) = arguments.take("queue") else {
        return Err(CommandError::Argument("the queue's name must be str".to_owned()));
    };
    if !consumer.queues.set_paused(&name, is_paused) {
        return Err(invalid("the name is too long, or too many queues are paused"));
    }
    ok(format!("{name} is {}", if is_paused { "paused" } else { "resumed" }))
}

pub(super) fn pauses(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let pauses = consumer.queues.pauses().into_iter();
    Ok(pauses.map(|(queue, is_paused)| (queue, Value::from(is_paused))).collect::<Map>().into())
}

/// The queue from the settings, or as the request describes it.
fn task_queue(consumer: &Consumer, name: &str, mut arguments: Arguments) -> Result<TaskQueue, CommandError> {
    let settings = &consumer.settings.queues;
    let queue = settings.queue(Some(name));
    if settings.known.iter().any(|known| known.name() == name) {
        return Ok(queue);
    }
    // kombu before 5.7 ignores these options, so the app's queues exist without them. RabbitMQ would refuse a
    // declaration that has them.
    for option in ["max_priority", "expires", "message_ttl", "max_length", "max_length_bytes"] {
        if consumer.installed.has_old_kombu && arguments.take(option) != Value::Null {
            tracing::warn!("add_consumer ignores {option}, as kombu does before 5.7; use queue_arguments");
        }
    }
    options::task_queue(queue.queue, arguments)
}

pub(super) fn active_queues(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    Ok(Value::List(consumer.queues.lock().iter().map(describe).collect()))
}

/// A queue as kombu describes it (`kombu/entity.py`, `as_dict`).
fn describe(queue: &TaskQueue) -> Value {
    let TaskQueue { queue, exchange, routing_key, no_declare, bindings } = queue;
    let seconds = |time: Option<Duration>| Value::from(time.map(|time| time.as_secs_f64()));
    let bindings = bindings.iter().map(|(exchange, key)| {
        Value::from(Map::from_iter([
            ("exchange", describe_exchange(exchange)),
            ("routing_key", key.as_str().into()),
            ("arguments", Value::Null),
            ("unbind_arguments", Value::Null),
        ]))
    });
    Map::from_iter([
        ("name", Value::from(queue.name.as_str())),
        ("exchange", describe_exchange(exchange)),
        ("routing_key", routing_key.as_str().into()),
        ("queue_arguments", unless_empty(arguments(queue))),
        ("binding_arguments", Value::Null),
        ("consumer_arguments", Value::Null),
        ("durable", queue.durable.into()),
        ("exclusive", queue.exclusive.into()),
        ("auto_delete", queue.auto_delete.into()),
        ("no_ack", false.into()),
        ("alias", Value::Null),
        ("bindings", Value::List(bindings.collect())),
        ("no_declare", Value::from((*no_declare).then_some(true))),
        ("expires", seconds(queue.expires)),
        ("message_ttl", seconds(queue.message_ttl)),
        ("max_length", Value::Null),
        ("max_length_bytes", Value::Null),
        ("max_priority", queue.max_priority.map(i32::from).into()),
    ])
    .into()
}

fn describe_exchange(exchange: &Exchange) -> Value {
    Map::from_iter([
        ("name", Value::from(exchange.name.as_str())),
        ("type", exchange.kind.as_str().into()),
        ("arguments", unless_empty(exchange.arguments.clone())),
        ("durable", exchange.durable.into()),
        ("passive", false.into()),
        ("auto_delete", exchange.auto_delete.into()),
        ("delivery_mode", Value::Null),
        ("no_declare", false.into()),
    ])
    .into()
}

/// The arguments for which kombu has no attribute.
fn arguments(queue: &Queue) -> Map {
    let mut arguments = queue.arguments.clone();
    match queue.kind {
        QueueKind::Classic => {}
        QueueKind::Quorum => drop(arguments.insert("x-queue-type", "quorum")),
        QueueKind::Stream => drop(arguments.insert("x-queue-type", "stream")),
    }
    if let Some(exchange) = &queue.dead_letter_exchange {
        arguments.insert("x-dead-letter-exchange", exchange.as_str());
    }
    if let Some(key) = &queue.dead_letter_routing_key {
        arguments.insert("x-dead-letter-routing-key", key.as_str());
    }
    arguments
}

fn unless_empty(arguments: Map) -> Value {
    if arguments.is_empty() { Value::Null } else { arguments.into() }
}
