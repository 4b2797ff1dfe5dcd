//! Helpers for topologies.

use celeriac_broker::{Exchange, Queue, Topology};
use uuid::Uuid;

/// A queue that the broker deletes with its last consumer.
pub(super) fn transient(name: &str) -> Queue {
    Queue { durable: false, auto_delete: true, ..Queue::new(name) }
}

/// Adds arguments that RabbitMQ prefers to its policies. A queue that is full then refuses no message of others, and what
/// it drops does not reach the app's dead letters.
pub(crate) fn harmless(mut queue: Queue) -> Queue {
    // No exchange has this name, and whoever may bind the queue may write to it.
    for (key, value) in [("x-overflow", "drop-head"), ("x-dead-letter-exchange", queue.name.as_str())] {
        if queue.arguments.get(key).is_none() {
            queue.arguments.insert(key, value);
        }
    }
    queue
}

/// The queue of the listener with an id. Unless that is random, the queue may exist, and would refuse other arguments.
pub(super) fn of_listener(id: &str, name: String, template: &Queue) -> Queue {
    let queue = Queue { name, ..template.clone() };
    if Uuid::try_parse(id).is_ok() { harmless(queue) } else { queue }
}

pub(super) fn exchange(exchange: Exchange) -> Topology {
    Topology { exchanges: vec![exchange], ..Topology::default() }
}
