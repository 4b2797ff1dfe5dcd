//! Finds out whether an app uses priorities, and warns if they have no effect. On PostgreSQL they need an option that
//! says whether low or high numbers come first.

use celeriac_broker::{Delivery, Queue};

use crate::settings::Settings;
use crate::shared::Consumer;
use crate::task::Registry;

/// Whether a task has a priority, or a queue has a maximum for them.
pub fn uses_priorities(settings: &Settings, tasks: &Registry) -> bool {
    let mut tasks = tasks.names().into_iter().filter_map(|name| tasks.task(name));
    has_priority_queues(settings) || tasks.any(|task| task.options.priority > Some(0))
}

pub fn has_priority_queues(settings: &Settings) -> bool {
    settings.queues.max_priority > Some(0)
        || settings.queues.known.iter().any(|queue| has_priorities(&queue.queue))
}

/// Warns if the broker does not know the order of the tasks' priorities. Call it once, when the worker starts.
pub(super) fn explain_order(consumer: &Consumer) {
    consumer.producer.check_priorities(consumer.tasks.all().iter().map(|task| &*task.name));
}

/// Warns once of a task whose priority its queue ignores. It does not look on Redis, where every queue has priorities.
pub(super) struct Priorities {
    is_looking: bool,
}

impl Priorities {
    pub(super) fn new(consumer: &Consumer) -> Self {
        let quirks = consumer.broker.transport.quirks();
        Priorities { is_looking: quirks.may_ignore_priorities && !quirks.has_priority_steps }
    }

    pub(super) fn check(&mut self, consumer: &Consumer, delivery: &Delivery) {
        let ignores = |queue: &Queue| *queue.name == *delivery.queue && !has_priorities(queue);
        if self.is_looking
            && delivery.message.properties.priority > Some(0)
            && consumer.queues.lock().iter().any(|queue| ignores(&queue.queue))
            && !consumer.producer.has_warned_of_priorities(&delivery.queue)
        {
            self.is_looking = false;
            tracing::warn!(
                "Priorities have no effect in the queue {}. On PostgreSQL they need priority_order=lowest_first for \
                 the order of Redis, or highest_first with task_queue_max_priority for that of RabbitMQ.",
                delivery.queue
            );
        }
    }
}

fn has_priorities(queue: &Queue) -> bool {
    let argument = || queue.arguments.get("x-max-priority")?.as_i64();
    queue.max_priority.map(i64::from).or_else(argument) > Some(0)
}
