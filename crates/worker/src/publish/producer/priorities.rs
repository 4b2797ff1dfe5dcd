//! Warns a Rust program of priorities that its broker ignores, once for each queue.

use std::collections::HashSet;
use std::sync::Mutex;

use celeriac_broker::{Queue, QueueKind};

use super::Producer;
use crate::base::lock::lock;
use crate::publish::CallOptions;
use crate::publish::route::Route;

/// A program may make up the names of its queues.
const MAX_NAMED: usize = 1_000;

/// The queues that a warning has named.
#[derive(Default)]
pub(super) struct NamedQueues(Mutex<HashSet<String>>);

impl Producer {
    /// Checks the priorities that these tasks and the routes to queues give to calls.
    pub(crate) fn check_priorities<'a>(&self, tasks: impl Iterator<Item = &'a str>) {
        let of_task = |task| {
            let mut options = CallOptions::default();
            self.router.apply(task, &mut options);
            options
        };
        let of_routes = self.router.all().filter(|options| options.queue.is_some()).cloned();
        for mut options in tasks.map(of_task).chain(of_routes) {
            self.check_priority(options.priority.or(self.settings.priority), &self.route(&mut options));
        }
    }

    pub(crate) fn has_warned_of_priorities(&self, queue: &str) -> bool {
        self.ignored_priorities.as_ref().is_some_and(|named| lock(&named.0).contains(queue))
    }

    pub(super) fn check_priority(&self, priority: Option<u8>, route: &Route) {
        // The broker of a test says nothing of the real one.
        let is_checked = priority > Some(0) && self.testing.is_none();
        let Some(named) = self.ignored_priorities.as_ref().filter(|_| is_checked) else { return };
        // The program knows neither where an exchange leads, nor a queue that it does not declare.
        let topology = route.queue.as_ref().filter(|_| route.address.exchange.is_empty());
        let Some(queue) = topology.and_then(|topology| topology.queues.first()) else { return };
        let Some(reason) = self.why_ignored(queue) else { return };
        let mut named = lock(&named.0);
        if named.len() < MAX_NAMED && !named.contains(&queue.name) {
            named.insert(queue.name.clone());
            drop(named);
            tracing::warn!("Priorities have no effect in the queue {}. {reason}", queue.name);
        }
    }

    fn why_ignored(&self, queue: &Queue) -> Option<&'static str> {
        let transport = self.publisher.transport();
        let quirks = transport.quirks();
        let argument = || queue.arguments.get("x-max-priority")?.as_i64().filter(|_| quirks.speaks_amqp);
        match queue.kind {
            _ if quirks.has_priority_steps => None,
            // A program's own transport may order messages in its own way.
            _ if !transport.capabilities().priorities => {
                transport.description().map(|_| "The broker has none.")
            }
            QueueKind::Stream => Some("A stream has none."),
            // They have priorities since RabbitMQ 4, without a setting.
            QueueKind::Quorum if quirks.speaks_amqp => None,
            _ if queue.max_priority.map(i64::from).or_else(argument) > Some(0) => None,
            _ if quirks.lacks_priority_order => Some(
                "They need priority_order=lowest_first for the order of Redis, or task_queue_max_priority for that of \
                 RabbitMQ.",
            ),
            _ => Some(
                "They need task_queue_max_priority, or its own max_priority if it is in task_queues. On RabbitMQ and \
                 SQLite, only a new queue can get that.",
            ),
        }
    }
}
