//! Warns a Rust program of priorities that its broker ignores, once for each queue.

use std::collections::HashSet;
use std::sync::Mutex;

use celeriac_broker::lock::lock;
use celeriac_broker::{Queue, QueueKind, Transport};

use super::route::Route;

/// The most queues that get a warning. A program may use ever new names.
const MAX_NAMED: usize = 1_000;

/// The queues that a warning has named.
#[derive(Default)]
pub(super) struct IgnoredPriorities(Mutex<HashSet<String>>);

impl IgnoredPriorities {
    pub(super) fn has_named(&self, queue: &str) -> bool {
        lock(&self.0).contains(queue)
    }

    /// Checks the route of a call that has a priority.
    pub(super) fn check(&self, transport: &dyn Transport, route: &Route) {
        // The program knows neither where an exchange leads, nor a queue that it does not declare.
        let topology = route.queue.as_ref().filter(|_| route.address.exchange.is_empty());
        let Some(queue) = topology.and_then(|topology| topology.queues.first()) else { return };
        let Some(reason) = why_ignored(transport, queue) else { return };
        let mut named = lock(&self.0);
        if named.len() < MAX_NAMED && !named.contains(&queue.name) {
            named.insert(queue.name.clone());
            drop(named);
            tracing::warn!("Priorities have no effect in the queue {}. {reason}", queue.name);
        }
    }
}

/// The reason for the warning, or `None` if priorities work in this queue.
fn why_ignored(transport: &dyn Transport, queue: &Queue) -> Option<&'static str> {
    let quirks = transport.quirks();
    let argument = || queue.arguments.get("x-max-priority")?.as_i64().filter(|_| quirks.speaks_amqp);
    match queue.kind {
        // As on Redis, every queue has priorities without declaring them.
        _ if quirks.has_priority_steps => None,
        _ if !transport.capabilities().priorities => Some("The broker has none."),
        QueueKind::Stream => Some("A stream has none."),
        // Quorum queues have priorities since RabbitMQ 4, without a setting.
        QueueKind::Quorum if quirks.speaks_amqp => None,
        _ if queue.max_priority.map(i64::from).or_else(argument) > Some(0) => None,
        // The broker can order priorities either way, and the app has not chosen one.
        _ if quirks.lacks_priority_order => Some(
            "They need priority_order=lowest_first for the order of Redis, or highest_first with \
             task_queue_max_priority for that of RabbitMQ.",
        ),
        _ => Some(
            "They need task_queue_max_priority, or its own max_priority if it is in task_queues. On RabbitMQ and \
             SQLite, only a new queue can get that.",
        ),
    }
}
