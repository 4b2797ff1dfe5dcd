//! Binds task queues to RabbitMQ's delayed delivery, if there are quorum queues
//! (`celery/worker/consumer/delayed_delivery.py`). `publish/delay.rs` sends tasks by it.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::delayed::pattern;
use celeriac_broker::{Binding, Connection, Error, ExchangeKind, QueueKind, Topology};

use crate::broker::topology::TaskQueue;
use crate::shared::{Consumer, Include, Step};

/// The step that declares Celery's native delayed delivery and binds the task queues to it.
pub(crate) struct DelayedDelivery;

#[async_trait]
impl Step for DelayedDelivery {
    fn label(&self) -> &'static str {
        "DelayedDelivery"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Tasks"]
    }

    fn include(&self, consumer: &Consumer) -> Include {
        Include::when(is_needed(consumer), "there is no quorum queue")
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let connection = consumer.broker.current()?;
        bind(consumer, &*connection, &consumer.queues.all()).await
    }

    async fn stop(&mut self) {}
}

/// Whether clients use delayed delivery: Celery's do so for all queues as soon as they know a quorum
/// queue.
fn is_needed(consumer: &Consumer) -> bool {
    let has_quorum_queues = consumer.broker.transport.capabilities().quorum_queues;
    let consumed = consumer.queues.lock();
    let is_quorum = |queue: &TaskQueue| queue.queue.kind == QueueKind::Quorum;
    has_quorum_queues && consumer.settings.queues.known.iter().chain(&*consumed).any(is_quorum)
}

/// Declares delayed delivery, if it is needed, and binds existing queues to it.
pub(super) async fn bind(
    consumer: &Consumer,
    connection: &dyn Connection,
    queues: &[TaskQueue],
) -> Result<(), Error> {
    if !is_needed(consumer) {
        return Ok(());
    }
    let is_left_out = |queue: &&TaskQueue| consumer.installed.is_never_delayed(queue.name());
    // Broadcast queues that the installed Celery never delays are not bound. Their old bindings are removed if these
    // would also give them the delayed tasks of other queues, which would then run twice.
    let bound = routes(queues.iter().filter(|queue| !is_left_out(queue)));
    let consumed = consumer.queues.all();
    let known = || consumer.settings.queues.known.iter().chain(&consumed);
    let others = routes(known().filter(|queue| !is_left_out(queue)));
    let unwanted = repeating(routes(known().filter(is_left_out)), &others);
    let declared = connection.declare_delayed(consumer.settings.delayed_queue_kind, &bound).await;
    declared.or_else(log_refusal)?;
    let Some(amqp) = connection.amqp() else { return Ok(()) };
    amqp.unbind_delayed(&unwanted).await.or_else(log_refusal)
}

/// Passes on an error that a reconnect may cure. Any other is only logged, and the worker goes on.
fn log_refusal(error: Error) -> Result<(), Error> {
    if error.is_recoverable() {
        return Err(error);
    }
    tracing::error!("Cannot set up native delayed delivery for clients: {error}");
    Ok(())
}

/// The queues with their bindings. Those with `no_declare` get delayed tasks as well.
fn routes<'a>(queues: impl Iterator<Item = &'a TaskQueue>) -> Topology {
    let mut routes = Topology::default();
    queues.for_each(|queue| routes.merge(TaskQueue { no_declare: false, ..queue.clone() }.topology()));
    routes
}

/// Returns the bindings by which the fanout exchanges of `broadcasts` would also get the delayed tasks of `others`.
/// Celery before 5.7 leaves such bindings in the broker. Any other binding only delivers delayed broadcasts, so it
/// stays.
fn repeating(mut broadcasts: Topology, others: &Topology) -> Vec<Binding> {
    // Delayed delivery binds by topic patterns, and the pattern of one routing key may also match another.
    let takes = |one: &Binding, other: &Binding| {
        ExchangeKind::Topic.matches(&pattern(&one.routing_key), &other.routing_key)
    };
    // Delayed delivery does not work with direct exchanges.
    let is_delayed = |binding: &&Binding| {
        let exchange = others.exchanges.iter().find(|exchange| exchange.name == binding.exchange);
        exchange.is_some_and(|exchange| exchange.kind != ExchangeKind::Direct)
    };
    broadcasts.bindings.retain(|own| {
        let mut exchanges = broadcasts.exchanges.iter();
        let is_fanout =
            exchanges.any(|known| known.name == own.exchange && known.kind == ExchangeKind::Fanout);
        let is_needed = others.bindings.iter().any(|other| {
            other.exchange == own.exchange && pattern(&other.routing_key) == pattern(&own.routing_key)
        });
        let mut delayed = others.bindings.iter().filter(is_delayed);
        is_fanout && !is_needed && delayed.any(|other| takes(own, other) || takes(other, own))
    });
    broadcasts.bindings
}

#[cfg(test)]
mod tests {
    use celeriac_broker::{Exchange, Queue};

    use super::*;

    fn bound(exchange: &str, kind: ExchangeKind, key: &str) -> Topology {
        let (exchange, routing_key) = (Exchange::new(exchange, kind), key.to_owned());
        TaskQueue { exchange, routing_key, ..Queue::new("queue").into() }.topology()
    }

    #[test]
    fn only_a_binding_that_repeats_the_tasks_of_another_queue_is_removed() {
        use ExchangeKind::{Direct, Fanout, Topic};
        let removes = |key, other| !repeating(bound("all", Fanout, key), &other).is_empty();
        assert!(removes("work", bound("work", Topic, "work")));
        assert!(removes("work", bound("work", Topic, "slow.work")));
        assert!(removes("task.default", bound("work", Topic, "task.#")));
        assert!(!removes("all", bound("work", Topic, "work")), "it delivers only delayed broadcasts");
        assert!(!removes("work", bound("work", Direct, "work")), "those tasks are not delayed");
        assert!(!removes("work", bound("all", Fanout, "work")), "the other queue needs it");
        assert!(
            repeating(bound("all", Topic, "work"), &bound("work", Topic, "work")).is_empty(),
            "it is no fanout"
        );
    }
}
