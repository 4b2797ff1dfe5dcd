//! Revokes calls and workflows, by their ids or their results.

#[cfg(feature = "postgres")]
mod transaction;

use crate::{App, AsyncResult, ControlError, GroupResult};

impl App {
    /// Revokes a call, or a workflow by the id of what [`start`](Self::start) has returned. Another process may have sent it.
    /// Tasks that already run continue. No other step runs, no errback is called, and the state of the id becomes `REVOKED`.
    ///
    /// # Errors
    /// Those of [`Control::revoke`](crate::control::Control::revoke).
    pub async fn revoke(&self, id: &str) -> Result<(), ControlError> {
        self.control().revoke([id]).await.map(drop)
    }
}

impl<T> AsyncResult<T> {
    /// Revokes the call, or all tasks of its workflow: workers skip them. Tasks that already run continue.
    ///
    /// # Errors
    /// Those of [`Control::revoke`](crate::control::Control::revoke).
    pub async fn revoke(&self, app: &App) -> Result<(), ControlError> {
        app.control().revoke(self.task_ids()).await.map(drop)
    }
}

impl<T> GroupResult<T> {
    /// Revokes all members with one message. Tasks that already run continue, and so do steps before the group.
    ///
    /// # Errors
    /// Those of [`Control::revoke`](crate::control::Control::revoke).
    pub async fn revoke(&self, app: &App) -> Result<(), ControlError> {
        let ids: Vec<_> = self.results().iter().flat_map(AsyncResult::task_ids).collect();
        app.control().revoke(ids).await.map(drop)
    }
}
