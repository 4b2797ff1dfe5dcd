//! Finds out whether a queue has outlasted a lost connection, with its messages.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{Connection, Error, Queue, Topology};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// How long a marker outlasts its last declaration, and the time between two.
const EXPIRES: Duration = Duration::from_secs(3600);
const RENEWAL: Duration = Duration::from_secs(300);
const DELETE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a queue has ceased to exist.
pub(super) async fn is_gone(connection: &dyn Connection, queue: &str) -> Result<bool, Error> {
    match connection.queue_len(queue).await {
        Err(error @ Error::Lost(_)) => Err(error),
        length => Ok(length.is_err_and(|error| is_deleted(&error))),
    }
}

/// Whether an error means that the queue is deleted. RabbitMQ also answers "not found" while the queue's node is down,
/// and only the text tells these apart.
pub(in crate::consume) fn is_deleted(error: &Error) -> bool {
    let is_down =
        |reason: &str| ["is down", "is stopped", "timeout"].iter().any(|text| reason.contains(text));
    matches!(error, Error::NotFound(reason) if !is_down(reason))
}

/// An empty durable queue that a worker declares while it holds countdowns. Its absence proves that RabbitMQ has lost
/// its data. The task queues cannot prove that, because other workers and clients declare them again.
#[derive(Default)]
pub(in crate::consume) struct Marker {
    /// Its name, once the broker has confirmed it, and when it was last declared.
    declared: Arc<Mutex<Option<(String, Instant)>>>,
    renew_at: Option<Instant>,
}

impl Marker {
    /// Declares it from time to time. If the broker refuses that, the task queues are the only proof.
    pub(in crate::consume) fn renew(&mut self, connection: &Arc<dyn Connection>, now: Instant) {
        if self.renew_at > Some(now) {
            return;
        }
        self.renew_at = Some(now + RENEWAL);
        let (connection, declared) = (connection.clone(), self.declared.clone());
        let known = lock(&declared).clone();
        let name = known.map_or_else(|| format!("celeriac.{}", Uuid::new_v4()), |(name, _)| name);
        let mut queue = Queue { expires: Some(EXPIRES), ..Queue::new(&name) };
        queue.arguments.insert("x-queue-type", "classic");
        tokio::spawn(async move {
            match connection.declare(&Topology { queues: vec![queue], ..Topology::default() }).await {
                Ok(()) => *lock(&declared) = Some((name, now)),
                Err(error) => tracing::debug!("cannot declare {name}: {error}"),
            }
        });
    }

    /// Whether the marker is gone before its expiry, so that the broker has lost its data. Call it after a reconnect.
    pub(super) async fn has_vanished(&mut self, connection: &dyn Connection) -> Result<bool, Error> {
        self.renew_at = None;
        let Some((name, declared)) = lock(&self.declared).clone() else { return Ok(false) };
        match connection.queue_len(&name).await {
            Ok(_) => Ok(false),
            Err(error @ Error::Lost(_)) => Err(error),
            Err(error) => {
                *self = Marker::default();
                Ok(is_deleted(&error) && declared.elapsed() < EXPIRES)
            }
        }
    }

    pub(in crate::consume) async fn delete(&self, connection: &dyn Connection) {
        let Some((name, _)) = lock(&self.declared).take() else { return };
        let _ = timeout(DELETE_TIMEOUT, connection.delete_queue(&name)).await; // it expires
    }
}
