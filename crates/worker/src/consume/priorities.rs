//! Warns where PostgreSQL orders tasks otherwise than Redis, from which most of its apps come.

use celeriac_broker::{Delivery, Queue};

use crate::shared::Consumer;

/// Call it once, when the worker starts.
pub(super) fn explain_order(consumer: &Consumer) {
    let queues = consumer.queues.all();
    let ordered = queues.iter().filter(|queue| has_priorities(&queue.queue));
    let names: Vec<_> = ordered.map(|queue| queue.name()).collect();
    if consumer.broker.is_postgres() && !names.is_empty() {
        tracing::warn!(
            "On PostgreSQL, the task with the highest priority runs first, unlike on Redis. This concerns: {}",
            names.join(", ")
        );
    }
}

/// Looks for a first task whose priority has no effect. On Redis, every queue has priorities.
pub(super) struct Priorities {
    is_looking: bool,
}

impl Priorities {
    pub(super) fn new(consumer: &Consumer) -> Self {
        Priorities { is_looking: consumer.broker.is_postgres() }
    }

    pub(super) fn check(&mut self, consumer: &Consumer, delivery: &Delivery) {
        let ignores = |queue: &Queue| *queue.name == *delivery.queue && !has_priorities(queue);
        if self.is_looking
            && delivery.message.properties.priority > Some(0)
            && consumer.queues.lock().iter().any(|queue| ignores(&queue.queue))
        {
            self.is_looking = false;
            tracing::warn!(
                "Priorities have no effect in the queue {}. On PostgreSQL they need task_queue_max_priority, and \
                 the highest runs first.",
                delivery.queue
            );
        }
    }
}

fn has_priorities(queue: &Queue) -> bool {
    let argument = || queue.arguments.get("x-max-priority")?.as_i64();
    queue.max_priority.map(i64::from).or_else(argument) > Some(0)
}
