//! Ends the Rust tasks that do not run here: revoked, duplicate, invalid and unknown ones, and those of dead workers.
//!
//! The *outbox* repeats a task's last writes until they succeed, if need be in the background. Messages are settled as
//! soon as it has these writes, because discarding many waiting tasks makes room in a full broker. If a shutdown drops
//! the writes (`GivenUp`), the request gets no outcome.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::result::{Exception, Extended};
use celeriac_protocol::{EncodedBody, Map, State, TaskMessage, TaskMeta, repr, time};
use celeriac_results::{Error, Report, ResultStore};
use chrono::Utc;
use tokio::time::timeout;

use super::backend::{Backend, Dismissal, Loss};
use super::tracer::{Tracer, ended};
use super::unreadable;
use crate::base::log_target::REVOKED_RESULTS;
use crate::base::offload;
use crate::base::outbox::Finish;
use crate::publish::canvas::Ended;
use crate::request::revokes::Revocation;
use crate::request::{Origin, Outcome, Request, RequestInfo, log_unregistered, reply_to};

/// How long the verdict on a lost task waits for the store.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(25);

#[async_trait]
impl Backend for Arc<Tracer> {
    async fn discard(&self, mut request: Box<Request>, revocation: Revocation) {
        let info = request.info.clone();
        revocation.tell(&info, &self.counters); // counts and logs it
        let (size, tracer) = (info.body.data.len(), self.clone());
        let end = async move {
            tracer.announce_revoked(&info, revocation.state(), None, revocation.is_expired()).await;
            // An operator has cancelled the task in the limit store. Unlike a revoke, that calls its errbacks.
            if info.headers.other.get(celeriac_limits::CANCELLED).is_some() {
                let meta = TaskMeta::revoked(&info.headers.id, revocation.state());
                tracer.call_errbacks_of(&info, &meta).await;
            }
        };
        if self.outbox.finish(size, end).await != Finish::GivenUp {
            request.end(Outcome::Revoked, &self.events);
        }
    }

    async fn dismiss(&self, mut request: Box<Request>, why: Dismissal) {
        let is_duplicate = matches!(why, Dismissal::Duplicate(_));
        // The keys of its limits may be missing only because Rust cannot decode its body.
        if !is_duplicate
            && let Err(error) =
                offload::decode(&request.info.body, &self.accept, EncodedBody::decode_lazily).await
        {
            return unreadable::settle(self, request, error.to_string()).await;
        }
        let (info, text) = (request.info.clone(), why.tell(&request.info, &self.counters));
        let (size, tracer) = (info.body.data.len(), self.clone());
        let end = async move {
            let RequestInfo { headers, body, .. } = &*info;
            if is_duplicate {
                tracer.announce_revoked(&info, &text, /* signal */ None, /* expired */ false).await;
                return tracer.call_errbacks_of(&info, &TaskMeta::revoked(&headers.id, &text)).await;
            }
            let exception = Exception::new("TypeError", "builtins", text);
            let (shown, meta) = (exception.repr(), TaskMeta::failure(&headers.id, exception, None));
            if info.policy.store_errors {
                tracer.store_for(&info, meta.clone()).await;
            }
            tracer.end_workflow(Ended { settled: true, ..ended(&info) }, body, &meta).await;
            tracer.call_errbacks_of(&info, &meta).await;
            tracer.events.task("task-failed", &info, |fields| _ = fields.insert("exception", &*shown));
            // Saves the message for `celeriac failed`.
            tracer.unrun.keep_request(&info, &shown, /* may_reject */ true).await;
        };
        if self.outbox.finish(size, end).await != Finish::GivenUp {
            request.end(if is_duplicate { Outcome::Revoked } else { Outcome::Unreadable }, &self.events);
        }
    }

    /// `celery/worker/consumer/consumer.py`, `on_unknown_task`.
    async fn unregistered(&self, message: &TaskMessage, origin: &Origin) {
        log_unregistered(message);
        let name = repr::value(&message.headers.task.as_str().into());
        let shown = format!("NotRegistered({name})");
        let exception = Exception::new("NotRegistered", "celery.exceptions", name);
        fail_unrun(self, message, origin, (exception, shown)).await;
    }

    async fn invalid(&self, message: &TaskMessage, origin: &Origin, reason: &str) {
        let exception = Exception::new("InvalidTaskError", "celery.exceptions", reason);
        let shown = exception.repr();
        fail_unrun(self, message, origin, (exception, shown)).await;
    }

    async fn has_ended(&self, _task: &str, id: &str) -> Option<bool> {
        Some(self.stored(id).await.ok()?.is_some_and(|meta| meta.state.is_ready()))
    }

    /// Stores some of the ids as revoked, and returns the rest for another call. `_is_late` (they have waited for an
    /// outage, and may have run) makes no difference, because no outcome is ever replaced here.
    async fn mark_revoked(&self, mut ids: Vec<String>, _is_late: bool) -> Vec<String> {
        const AT_ONCE: usize = 64;
        let rest = ids.split_off(ids.len().min(AT_ONCE));
        let marks = ids.into_iter().map(|id| async move {
            if let Err(error) = mark_revoked(&self.store, &id).await {
                tracing::warn!(target: REVOKED_RESULTS, "Failed to mark task {id:.1024} as revoked in backend: {error}");
            }
        });
        futures_util::future::join_all(marks).await;
        rest
    }

    /// Fails a task of a dead worker. Returns false if the task had ended, and an error if the judge should try again.
    async fn lost(&self, message: &TaskMessage, loss: Loss<'_>) -> Result<bool, String> {
        let Loss { origin, worker, reason } = loss;
        let TaskMessage { headers, properties, body } = message;
        let stores_errors = !headers.ignore_result;
        let exception = Exception::new("WorkerLostError", "billiard.exceptions", reason);
        let stored = match self.stored(&headers.id).await {
            // Only a final state has a value that Rust may be unable to read, so the task has ended.
            Err(Error::Invalid { .. }) => return Ok(false),
            stored => stored.map_err(|error| error.to_string())?,
        };
        // Whoever has stored that state may also have sent the errbacks, or the body of the chord.
        if stored.is_some_and(|meta| meta.state.is_ready()) {
            return Ok(false);
        }
        let fields = [("uuid", headers.id.as_str().into()), ("exception", exception.repr().into())];
        let meta = TaskMeta::failure(&headers.id, exception, None);
        let extended = self.extended_by_body(headers, origin, body).await;
        let extended = extended.map(|extended| Extended { worker: Some(worker.to_owned()), ..extended });
        let stored = TaskMeta { extended, ..meta.clone() };
        let reply_to = reply_to(headers, properties);
        let mut report = Report::new(headers, &reply_to);
        (report.worker, report.queue) = (Some(worker), Some(&*origin.queue));
        report.body = Some(body).filter(|body| self.accept.allows(&body.content_type));
        // The wait has a limit, because other verdicts must go on. After an error, the judge tries this one again.
        let is_stored =
            async { !self.store(stored, report).await.is_some_and(|error| error.is_recoverable()) };
        if stores_errors && timeout(VERDICT_TIMEOUT, is_stored).await != Ok(true) {
            return Err("the result store is unavailable".to_owned());
        }
        let (tracer, message, origin) = (self.clone(), message.clone(), origin.clone());
        let end = async move {
            let TaskMessage { headers, properties, body } = &message;
            let reply_to = properties.reply_to.as_deref();
            // `again`: the dead worker or another judge may have counted the task in its chord already.
            let ended =
                Ended { headers, reply_to, again: true, settled: false, stores_errors, uncommitted: None };
            tracer.end_workflow(ended, body, &meta).await;
            tracer.call_errbacks_in(headers, &origin, body, &meta).await;
        };
        self.outbox.finish(body.data.len(), end).await;
        self.events.send_for(worker, "task-failed", Map::from_iter(fields));
        Ok(true)
    }

    fn has_outage(&self) -> bool {
        self.outbox.writes.waiting().for_store > 0
    }
}

/// Runs [`Tracer::fail_unrun`] in the outbox, so that a store that is away holds up no message.
async fn fail_unrun(
    tracer: &Arc<Tracer>,
    message: &TaskMessage,
    origin: &Origin,
    exception: (Exception, String),
) {
    let (size, ending, message, origin) =
        (message.body.data.len(), tracer.clone(), message.clone(), origin.clone());
    let end =
        async move { ending.fail_unrun(&message, &origin, exception, !message.headers.ignore_result).await };
    tracer.outbox.finish(size, end).await;
}

/// Stores a task as revoked, unless it has ended or runs: its own worker reports that (Celery 5.7; 5.6
/// overwrites the result).
async fn mark_revoked(store: &Arc<dyn ResultStore>, id: &str) -> Result<(), Error> {
    let state = store.fetch(id).await?.state;
    if !matches!(state, State::Pending | State::Received | State::Retry | State::Rejected) {
        return Ok(());
    }
    let mut meta = TaskMeta::revoked(id, "revoked");
    meta.date_done = Some(time::iso(Utc::now()));
    store.store(&meta, None).await
}

#[cfg(test)]
mod tests;
