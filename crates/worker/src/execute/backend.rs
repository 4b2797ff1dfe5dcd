//! The interface of backends, which store the state of tasks that never run.

use async_trait::async_trait;
use celeriac_protocol::TaskMessage;

use crate::request::revokes::Revocation;
use crate::request::{Origin, Request};

/// Stores and reports what the worker decides about a task without running it. Celery's main process uses
/// `task.backend` for that; for tasks in Python, only Python can do it.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Discards a revoked or expired request: stores and reports that, and acknowledges the request.
    async fn discard(&self, request: Box<Request>, revocation: Revocation);

    /// Logs, reports and stores that a task is not registered. The caller rejects its delivery.
    async fn unregistered(&self, message: &TaskMessage, origin: &Origin);

    /// Stores a task as revoked that no worker reports as such. Fails when the store does.
    async fn mark_revoked(&self, id: &str) -> Result<(), String>;

    /// Fails a task of a dead worker with `WorkerLostError`. Returns false if it had a final state, and an error if
    /// another attempt may succeed.
    #[doc(hidden)]
    async fn lost(&self, _message: &TaskMessage, _origin: &Origin, _reason: &str) -> Result<bool, String> {
        Ok(true)
    }

    /// Whether tasks or their results wait for a result store that is unreachable.
    #[doc(hidden)]
    fn has_outage(&self) -> bool {
        false
    }
}
