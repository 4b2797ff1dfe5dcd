//! Helpers for topologies.

use celeriac_broker::{Exchange, Queue, Topology};
use uuid::Uuid;

/// A queue that the broker deletes with its last consumer.
pub(super) fn transient(name: &str) -> Queue {
    Queue { durable: false, auto_delete: true, ..Queue::new(name) }
}

/// Protects a queue from the operator's policies, by arguments that RabbitMQ prefers to them. When the queue is full,
/// it then drops its oldest messages instead of refusing new ones, and these do not reach the app's dead letters.
pub(crate) fn harmless(mut queue: Queue) -> Queue {
    // The queue's own name serves as its dead-letter exchange: no such exchange exists, and the permissions allow it.
    for (key, value) in [("x-overflow", "drop-head"), ("x-dead-letter-exchange", queue.name.as_str())] {
        if queue.arguments.get(key).is_none() {
            queue.arguments.insert(key, value);
        }
    }
    queue
}

/// The queue of the listener with this id. Only a random id gets [`harmless`]: with another id, the queue may exist
/// already, and the broker would refuse different arguments.
pub(super) fn of_listener(id: &str, name: String, template: &Queue) -> Queue {
    let queue = Queue { name, ..template.clone() };
    if Uuid::try_parse(id).is_ok() { harmless(queue) } else { queue }
}

pub(super) fn exchange(exchange: Exchange) -> Topology {
    Topology { exchanges: vec![exchange], ..Topology::default() }
}
