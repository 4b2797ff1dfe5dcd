//! Asks the main process for what only Python can do, and reads its answers.

use celeriac_protocol::{Map, Value};

use super::{About, Action, Lost, MainProcess, messages};
use crate::host::call::Call;
use crate::host::error::HostError;
use crate::host::message::unexpected;

impl MainProcess {
    /// Sends one of the app's signals. Waits while too many requests are queued, but not until the receivers have run.
    ///
    /// # Errors
    /// [`HostError::Gone`]; [`HostError::Marshal`] when it is too large.
    pub async fn signal(
        &self,
        name: &str,
        arguments: &Map,
        about: Option<About<'_>>,
    ) -> Result<(), HostError> {
        self.0.link.room().await;
        self.0.link.post(messages::signal(name, arguments, about))
    }

    /// Passes a record to the app's logging. `level` is Python's number, `data` is what Celery adds to the same record
    /// as `extra["data"]`, and `created` is in seconds since 1970.
    pub async fn log(
        &self,
        level: u8,
        logger: &str,
        text: &str,
        data: &Map,
        created: f64,
    ) -> Result<(), HostError> {
        self.0.link.room().await;
        self.0.link.post(messages::log(level, logger, text, data, created))
    }

    /// Does what Celery's worker does for a task that its child could not finish. Returns what is left to do, in order.
    /// With `is_last`, the message does not come again, whatever the task's options say.
    ///
    /// # Errors
    /// [`HostError::Refused`] when it failed; [`HostError::Gone`], after which nobody knows whether it was done.
    pub async fn lost(
        &self,
        call: &Call<'_>,
        why: Lost<'_>,
        is_last: bool,
    ) -> Result<Vec<Action>, HostError> {
        let actions = self.ask(|seq| messages::lost(seq, call, why, is_last)).await?;
        messages::actions(&actions).ok_or_else(|| unexpected(&actions))
    }

    /// Fails a task of a worker that has died. The actions include an `Ack` if it was failed now, and none if it had
    /// ended.
    pub(crate) async fn verdict(&self, call: &Call<'_>, reason: &str) -> Result<Vec<Action>, HostError> {
        let actions = self.ask(|seq| messages::verdict(seq, call, reason)).await?;
        messages::actions(&actions).ok_or_else(|| unexpected(&actions))
    }

    /// Whether the store has the success of a task. This is asked when its child is late in confirming the stored
    /// result.
    pub(crate) async fn confirm(&self, name: &str, id: &str) -> Result<bool, HostError> {
        Ok(self.ask(|seq| messages::about_task("confirm", seq, name, id)).await?.is_true())
    }

    /// Whether the store has a final state of a task.
    pub(crate) async fn has_ended(&self, name: &str, id: &str) -> Result<bool, HostError> {
        Ok(self.ask(|seq| messages::about_task("ended", seq, name, id)).await?.is_true())
    }

    /// Connects to the broker as the app's tasks do.
    pub(crate) async fn connect(&self) -> Result<(), HostError> {
        self.ask(|seq| messages::plain("connect", seq)).await.map(drop)
    }

    /// Stores tasks as revoked, and returns the ids that need another call, for lack of time or because the store is
    /// away. `is_late` says that they have waited for an outage, so an outcome that is stored by now stays.
    pub(crate) async fn mark_revoked(&self, ids: &[String], is_late: bool) -> Result<Vec<String>, HostError> {
        let left = self.ask(|seq| messages::mark_revoked(seq, ids, is_late)).await?;
        celeriac_protocol::from_value(left).map_err(|error| HostError::Refused(error.to_string()))
    }

    /// Runs a remote control command and returns its reply.
    pub async fn control(&self, name: &str, arguments: &Map) -> Result<Value, HostError> {
        self.ask(|seq| messages::named("control", seq, name, arguments)).await
    }

    /// Asks the app's credential provider with this name. The answer has `user`, `password` and `renew_after`.
    pub async fn credentials(&self, provider: &str) -> Result<Value, HostError> {
        self.ask(|seq| messages::credentials(seq, provider)).await
    }

    /// Writes these revoked ids to Celery's own statedb.
    pub async fn keep_revoked(&self, path: &str, ids: &[String]) -> Result<(), HostError> {
        self.ask(|seq| messages::keep_revoked(seq, path, ids)).await.map(drop)
    }
}
