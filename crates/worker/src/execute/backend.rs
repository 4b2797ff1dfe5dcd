//! The interface of backends, which store the state of tasks that never run.

use async_trait::async_trait;
use celeriac_protocol::TaskMessage;

use crate::metrics::counters::{Counters, TaskState};
use crate::request::revokes::Revocation;
use crate::request::{Origin, Request, RequestInfo};

/// Why a task with limits for the whole cluster never runs.
#[derive(Debug, Clone)]
pub enum Dismissal {
    /// Another task, with this id, holds its unique key. It is stored as revoked.
    Duplicate(String),
    /// The keys by which its limits count cannot be made from its message, for this reason. The task fails.
    Unfit(String),
}

impl Dismissal {
    /// Counts and logs the request, and returns the text of its exception.
    pub fn tell(&self, info: &RequestInfo, counters: &Counters) -> String {
        match self {
            Dismissal::Duplicate(id) => {
                info.count(TaskState::Revoked, counters);
                tracing::info!("Discarding task {}: duplicate of {id}", info.label());
                format!("duplicate of {id}")
            }
            Dismissal::Unfit(reason) => {
                info.count(TaskState::Failed, counters);
                tracing::error!("Task {} does not fit its limits: {reason}", info.label());
                format!("{}: {reason}", info.headers.task)
            }
        }
    }
}

/// Where and why a task was lost.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Loss<'a> {
    /// Where its message came from.
    pub origin: &'a Origin,
    /// The worker that ran it, which results and events name.
    pub worker: &'a str,
    /// The text of its `WorkerLostError`.
    pub reason: &'a str,
}

/// Stores and reports what the worker decides about a task without running it. Celery's main process uses
/// `task.backend` for that; for tasks in Python, only Python can do it.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Discards a revoked or expired request: stores and reports that, and acknowledges the request.
    async fn discard(&self, request: Box<Request>, revocation: Revocation);

    /// Ends a request that its limits keep from running: stores and reports that, and settles the request.
    async fn dismiss(&self, request: Box<Request>, why: Dismissal);

    /// Logs, reports and stores that a task is not registered. The caller rejects its delivery.
    async fn unregistered(&self, message: &TaskMessage, origin: &Origin);

    /// Reports and stores the failure of a task whose message is invalid. The caller logs and rejects it.
    async fn invalid(&self, message: &TaskMessage, origin: &Origin, reason: &str);

    /// Stores the state `REVOKED` for ids of a revoke command that no worker reports itself. It may handle only some,
    /// and returns the rest for another call. `is_late` says that the ids have waited out an outage of the store.
    async fn mark_revoked(&self, ids: Vec<String>, is_late: bool) -> Vec<String>;

    /// Fails a task of a dead worker with `WorkerLostError`. Returns false if it had a final state, and an error if
    /// another attempt may succeed.
    async fn lost(&self, message: &TaskMessage, loss: Loss<'_>) -> Result<bool, String>;

    /// Whether the result store has a final state of this call of a task. False if it keeps none, and `None` if it fails.
    async fn has_ended(&self, task: &str, id: &str) -> Option<bool>;

    /// Whether tasks or their results wait for a result store that is unreachable.
    fn has_outage(&self) -> bool;
}
