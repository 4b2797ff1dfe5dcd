//! Stores what the worker itself decides about a task: that it is revoked, expired, unknown or lost.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::{Map, TaskMessage, repr};
use celeriac_worker::{Backend, Dismissal, ExecutorContext, Loss, Origin, Request, Revocation};

use super::main_settler::MainSettler;
use super::requests::Requests;
use super::unfinished::Unfinished;
use crate::host::{Action, Child, HostError, Lost, MainProcess};
use crate::task_call::TaskCall;

/// How long `has_ended` waits for the main process while that runs a task.
const SHORT_TASK: Duration = Duration::from_millis(250);

/// An executor that counts the requests which are not settled. `Requests::hold` counts one until it is dropped.
pub(crate) trait HoldsRequests: Send + Sync {
    fn with_requests<T>(&self, read: impl FnOnce(&Requests) -> T) -> T;
}

/// The result backend of the app, which only Python can reach.
pub(crate) struct AppBackend<R> {
    pub parts: Arc<ExecutorContext>,
    pub requests: Arc<R>,
    pub settler: Arc<MainSettler>,
    pub main: Arc<MainProcess>,
    /// A revoke stores nothing about a task that runs, as in Celery 5.7.
    pub spares_running: bool,
}

fn events(actions: Vec<Action>) -> impl Iterator<Item = (String, Map)> {
    actions.into_iter().filter_map(|action| match action {
        Action::Event { kind, fields } => Some((kind, fields)),
        _ => None,
    })
}

impl<R: HoldsRequests> AppBackend<R> {
    /// Stores and reports the failure of an invalid or unregistered task, whose message never became a request. With
    /// `is_last`, the message is not delivered again, whatever the task's options say.
    async fn fail(
        &self,
        message: &TaskMessage,
        origin: &Origin,
        why: Lost<'_>,
        is_last: bool,
    ) -> Result<(), HostError> {
        let settings = &self.parts.settings;
        let call = TaskCall::of(message, origin, &settings.hostname, &settings.accept).await;
        let call = call.map_err(|error| HostError::Refused(error.to_string()))?;
        let actions = self.main.lost(&call.as_call(), why, is_last).await?;
        events(actions).for_each(|(kind, fields)| self.parts.events.send(kind, fields));
        Ok(())
    }
}

#[async_trait]
impl<R: HoldsRequests> Backend for AppBackend<R> {
    async fn discard(&self, request: Box<Request>, revocation: Revocation) {
        revocation.tell(&request.info, &self.parts.counters); // counts and logs it
        let held = self.requests.with_requests(|requests| requests.hold(request));
        self.settler.settle(held, Unfinished::Revoked(revocation)).await;
    }

    /// Ends a task that its limits exclude: another task holds its unique key, or its arguments do not fit its keys.
    async fn dismiss(&self, request: Box<Request>, why: Dismissal) {
        let text = why.tell(&request.info, &self.parts.counters);
        let mut held = self.requests.with_requests(|requests| requests.hold(request));
        let why = match why {
            Dismissal::Duplicate(id) => {
                held.findings.insert("duplicate_of", id); // a field of its last event
                Unfinished::Duplicate(text)
            }
            Dismissal::Unfit(_) => Unfinished::Unfit(format!("TypeError({})", repr::value(&text.into()))),
        };
        self.settler.settle(held, why).await;
    }

    async fn unregistered(&self, message: &TaskMessage, origin: &Origin) {
        let headers = &message.headers;
        if self.main.keeps_unknown_tasks().load(Ordering::Relaxed) {
            tracing::error!(
                "{}[{}] is not registered, but a part of the app that --ignore-unsupported disables may \
                 handle it. Its message returns to the queue when this worker stops.",
                headers.task,
                headers.id
            );
            // The caller rejects the message when this returns.
            return std::future::pending().await;
        }
        // `is_final` is false if the worker imitates Celery, or the broker delivers a rejected message again.
        if let Err(error) = self.fail(message, origin, Lost::Unregistered, self.parts.unrun.is_final).await {
            tracing::error!("{}[{}] is not registered: {error}", headers.task, headers.id);
        }
    }

    async fn invalid(&self, message: &TaskMessage, origin: &Origin, reason: &str) {
        let headers = &message.headers;
        if let Err(error) = self.fail(message, origin, Lost::Unreadable(reason), /* is_last */ false).await {
            tracing::error!("Cannot store the outcome of {}[{}]: {error}", headers.task, headers.id);
        }
    }

    /// Returns the ids that need another call. `is_late` says that they have waited for an outage of the store.
    async fn mark_revoked(&self, mut ids: Vec<String>, is_late: bool) -> Vec<String> {
        if self.spares_running {
            self.requests.with_requests(|requests| ids.retain(|id| !requests.is_running(id)));
        }
        self.main.mark_revoked(&ids, is_late).await.unwrap_or_else(|error| {
            tracing::warn!("Failed to mark {} tasks as revoked in backend: {error}", ids.len());
            Vec::new()
        })
    }

    /// Fails a task of a dead worker. Returns false if it had ended before.
    async fn lost(&self, message: &TaskMessage, loss: Loss<'_>) -> Result<bool, String> {
        let call = TaskCall::of(message, loss.origin, loss.worker, &self.parts.settings.accept).await;
        let call = call.map_err(|error| error.to_string())?;
        let actions =
            self.main.verdict(&call.as_call(), loss.reason).await.map_err(|error| error.to_string())?;
        let has_failed = actions.contains(&Action::Ack);
        events(actions).for_each(|(kind, fields)| self.parts.events.send_for(loss.worker, kind, fields));
        Ok(has_failed)
    }

    /// Whether the store has a final state of this task, or `None` if that cannot be found out now.
    async fn has_ended(&self, task: &str, id: &str) -> Option<bool> {
        // With the pool `solo`, the main process answers only after its current task, which would then seem to have
        // ended before the question. So while a task blocks it, the answer is false for that task, else `None`.
        let runs_task = |child: &Child| child.is_main_process() && matches!(child.running(), Ok(Some(_)));
        let mut asked = pin!(self.main.has_ended(task, id));
        loop {
            match tokio::time::timeout(SHORT_TASK, &mut asked).await {
                Ok(answer) => return answer.ok(),
                Err(_) if self.main.children().iter().any(|(_, child)| runs_task(child)) => {
                    return self.requests.with_requests(|requests| requests.is_running(id)).then_some(false);
                }
                Err(_) => {}
            }
        }
    }

    fn has_outage(&self) -> bool {
        self.parts.outbox.waits_for_store()
    }
}
