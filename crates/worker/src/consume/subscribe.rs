//! Declares the task queues, and subscribes sessions to them.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Connection, Error, Session, Subscription};
use tokio::time::Instant;

use super::delayed_delivery;
use crate::broker::topology::TaskQueue;
use crate::shared::Consumer;

/// How long the broker may take to answer while the worker ends.
const END_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Subscriber {
    pub(super) connection: Arc<dyn Connection>,
    pub(super) consumer: Arc<Consumer>,
}

impl Subscriber {
    async fn subscribe(&self, session: &dyn Session, queue: &TaskQueue) -> Result<(), Error> {
        match self.connection.declare(&queue.topology()).await {
            // The queue may have been deleted between its declaration and its binding, so it is declared once more. If
            // its exchange is missing instead, that fails as well.
            Err(Error::NotFound(_)) => self.connection.declare(&queue.topology()).await?,
            declared => declared?,
        }
        match session.subscribe(&Subscription::new(queue.name())).await {
            // It is being deleted: the next connection declares it again.
            Err(Error::NotFound(reason)) if !queue.no_declare => Err(Error::Lost(reason)),
            outcome => outcome,
        }
    }

    /// Subscribes to a queue of the worker. Returns false if that is impossible and the queue was added by
    /// remote control: it is forgotten then.
    pub(super) async fn subscribe_or_forget(
        &self,
        session: &dyn Session,
        queue: &TaskQueue,
    ) -> Result<bool, Error> {
        match self.subscribe(session, queue).await {
            Err(error) if !error.is_recoverable() && !self.is_configured(queue) => {
                self.forget(queue, &error);
                Ok(false)
            }
            outcome => outcome.map(|()| true),
        }
    }

    /// Consumes a queue that remote control has added, or forgets it and returns false if that is impossible.
    pub(super) async fn add(&self, session: &dyn Session, queue: &TaskQueue) -> Result<bool, Error> {
        match self.subscribe(session, queue).await {
            Err(error) if !error.is_recoverable() => {
                self.forget(queue, &error);
                return Ok(false);
            }
            outcome => outcome?,
        }
        tracing::info!("Started consuming from {}", queue.name());
        // All queues: if this is the first quorum queue, clients delay the calls to the others as well.
        delayed_delivery::bind(&self.consumer, &*self.connection, &self.consumer.queues.all()).await?;
        Ok(true)
    }

    /// Stops consuming, as far as the broker answers in time.
    pub(super) async fn unsubscribe_all(&self, session: &dyn Session) {
        let unsubscribing = async {
            for queue in self.consumer.queues.all() {
                if let Err(error) = session.unsubscribe(queue.name()).await {
                    tracing::debug!("cannot stop consuming {}: {error}", queue.name());
                }
            }
        };
        if tokio::time::timeout(END_TIMEOUT, unsubscribing).await.is_err() {
            tracing::warn!(
                "The broker is not responding: the consumers of the queues may not have been cancelled"
            );
        }
    }

    /// The number of waiting messages of each queue.
    pub(super) async fn queue_lengths(&self) -> Vec<(String, u64)> {
        let mut lengths = Vec::new();
        for queue in self.consumer.queues.all() {
            // A deleted queue has no messages, and the session reports a lost connection.
            let ready = self.connection.queue_len(queue.name()).await.unwrap_or(0);
            lengths.push((queue.name().to_owned(), ready));
        }
        lengths
    }

    /// The shortest time of some requests to the broker. The first one may have to open a channel or load a script.
    pub(super) async fn round_trip(&self, samples: usize) -> Duration {
        let Some(queue) = self.consumer.queues.all().pop() else { return Duration::ZERO };
        let mut shortest = Duration::MAX;
        for _ in 0..samples {
            let begun = Instant::now();
            let _ = self.connection.queue_len(queue.name()).await;
            shortest = shortest.min(begun.elapsed());
        }
        shortest
    }

    /// Whether the worker was started to consume this queue: it cannot run without it.
    fn is_configured(&self, queue: &TaskQueue) -> bool {
        self.consumer.settings.consumed().iter().any(|name| name == queue.name())
    }

    /// Removes a queue that remote control has added: it must not prevent the worker from consuming the others.
    fn forget(&self, queue: &TaskQueue, error: &Error) {
        tracing::error!("Cannot consume from {}: {error}", queue.name());
        self.consumer.queues.lock().retain(|known| known.name() != queue.name());
    }
}
