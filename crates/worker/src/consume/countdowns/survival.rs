//! Finds out whether a queue has outlasted a lost connection, with its messages.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::{Connection, Error, Queue, Topology};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::base::lock::lock;
use crate::broker::topology::TaskQueue;
use crate::consume::queue_types::drops_messages;
use crate::request::RequestInfo;

/// How long a marker outlasts its last declaration, and the time between two.
const EXPIRES: Duration = Duration::from_secs(3600);
const RENEWAL: Duration = Duration::from_secs(300);
const DELETE_TIMEOUT: Duration = Duration::from_secs(1);
const TRANSIENT: u8 = 1;

/// Whether the broker keeps a message that returns. A queue that is no longer consumed counts as an ordinary one.
pub(super) fn is_durable(info: &RequestInfo, queue: Option<&TaskQueue>, is_rabbitmq: bool) -> bool {
    let ends_with_connection = queue.is_some_and(|queue| queue.queue.auto_delete || queue.queue.exclusive);
    let may_be_dropped = info.properties.delivery_mode.unwrap_or(TRANSIENT) == TRANSIENT
        || queue.is_some_and(|queue| !queue.queue.durable || drops_messages(queue));
    !(ends_with_connection || is_rabbitmq && may_be_dropped)
}

/// Whether a queue of RabbitMQ, or its other consumers, can have so many messages.
pub(super) async fn may_hold(connection: &dyn Connection, queue: &str, count: usize) -> Result<bool, Error> {
    match connection.queue_load(queue).await {
        Ok(load) => Ok(load.consumers > 0 || load.messages >= count as u64),
        Err(error @ Error::Lost(_)) => Err(error),
        Err(error) => Ok(!is_deleted(&error)),
    }
}

/// RabbitMQ does not find a queue whose node is down either, but says so.
fn is_deleted(error: &Error) -> bool {
    matches!(error, Error::NotFound(reason) if !["is down", "is stopped", "timeout"].iter().any(|cause| reason.contains(cause)))
}

/// An empty durable queue of a worker with countdowns. If RabbitMQ loses its data, other workers and clients declare the
/// task queues again, but not this one.
#[derive(Default)]
pub(in crate::consume) struct Marker {
    /// Its name, once the broker has confirmed it.
    declared: Arc<Mutex<Option<String>>>,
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
        let name = lock(&declared).clone().unwrap_or_else(|| format!("celeriac.{}", Uuid::new_v4()));
        let mut queue = Queue { expires: Some(EXPIRES), ..Queue::new(&name) };
        queue.arguments.insert("x-queue-type", "classic");
        tokio::spawn(async move {
            match connection.declare(&Topology { queues: vec![queue], ..Topology::default() }).await {
                Ok(()) => *lock(&declared) = Some(name),
                Err(error) => tracing::debug!("cannot declare {name}: {error}"),
            }
        });
    }

    pub(super) async fn has_vanished(&mut self, connection: &dyn Connection) -> Result<bool, Error> {
        self.renew_at = None;
        let Some(name) = lock(&self.declared).clone() else { return Ok(false) };
        match connection.queue_len(&name).await {
            Ok(_) => Ok(false),
            Err(error @ Error::Lost(_)) => Err(error),
            Err(error) => {
                *self = Marker::default();
                Ok(is_deleted(&error))
            }
        }
    }

    pub(in crate::consume) async fn delete(&self, connection: &dyn Connection) {
        let Some(name) = lock(&self.declared).take() else { return };
        let _ = timeout(DELETE_TIMEOUT, connection.delete_queue(&name)).await; // it expires
    }
}
