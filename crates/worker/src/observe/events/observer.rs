//! Calls a program at the points where Celery's worker sends its signals.

use async_trait::async_trait;
use celeriac_protocol::Message;

use crate::request::{Origin, RequestInfo};

/// Is notified of what the worker does. The worker waits for each call: a slow observer slows down the worker
/// instead of filling a queue.
#[async_trait]
pub trait Observer: Send + Sync {
    /// A heartbeat is about to be sent, including `worker-online` and `worker-offline`.
    async fn heartbeat(&self);

    /// A task was received and is not revoked.
    async fn received(&self, info: &RequestInfo);

    /// Whether [`received`](Self::received) does anything. If so, the executor gets no task that may still be requeued.
    fn minds_received(&self) -> bool {
        true
    }

    /// Whether it needs [`rejected`](Self::rejected): messages are only kept for it in this case.
    fn minds_rejected(&self) -> bool;

    /// A message was rejected. It is not a task, or an invalid one for this reason.
    async fn rejected(&self, message: Message, origin: &Origin, reason: Option<String>);
}
