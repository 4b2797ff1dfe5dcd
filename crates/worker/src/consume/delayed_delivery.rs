//! Binds task queues to RabbitMQ's delayed delivery, if there are quorum queues
//! (`celery/worker/consumer/delayed_delivery.py`). `publish/delay.rs` sends tasks by it.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::{Connection, Error, QueueKind, Topology};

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
    let mut bound = Topology::default();
    for queue in queues {
        // Queues with `no_declare` need this binding as well.
        bound.merge(TaskQueue { no_declare: false, ..queue.clone() }.topology());
    }
    match connection.declare_delayed(consumer.settings.delayed_queue_kind, &bound).await {
        Err(error) if !error.is_recoverable() => {
            tracing::error!("Cannot set up native delayed delivery for clients: {error}");
            Ok(())
        }
        declared => declared,
    }
}
