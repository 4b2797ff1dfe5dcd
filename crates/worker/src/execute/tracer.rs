//! Stores results, and reports tasks that were revoked or cancelled.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_protocol::codec::Accept;
use celeriac_protocol::result::{Exception, Extended};
use celeriac_protocol::{
    Body, EncodedBody, Map, Signature, State, TaskHeaders, TaskMessage, TaskMeta, Value, repr, time,
};
use celeriac_results::{Error, Report, ResultStore};
use chrono::Utc;

use super::backend::{Backend, Dismissal, Loss};
use super::unreadable;
use super::writer::Writer;
use crate::base::offload;
use crate::failed::Failed;
use crate::metrics::counters::Counters;
use crate::observe::events::Dispatcher;
use crate::publish::Producer;
use crate::publish::canvas::{Chords, Ended, Received, after_failure, describe_failure, stamped_headers};
use crate::request::revokes::{Revocation, Revokes};
use crate::request::{Handovers, Origin, Outcome, Request, RequestInfo, log_unregistered, reply_to};
use crate::task::Environment;

/// The services that native tasks need around their code (`celery/app/trace.py`, `build_tracer`).
pub(crate) struct Tracer {
    pub(crate) hostname: Arc<str>,
    /// The id of this process. Asking the system for each task would take longer.
    pub(crate) pid: u32,
    pub(crate) accept: Accept,
    pub(crate) result_extended: bool,
    pub(crate) writer: Writer,
    pub(crate) store: Arc<dyn ResultStore>,
    pub(crate) chords: Chords,
    pub(crate) producer: Arc<Producer>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) events: Arc<Dispatcher>,
    pub(crate) revokes: Arc<Revokes>,
    pub(crate) handovers: Arc<Handovers>,
    pub(crate) environment: Arc<Environment>,
}

impl Tracer {
    /// Reports a revoked task to monitors, and stores its state.
    pub(super) async fn announce_revoked(
        &self,
        info: &RequestInfo,
        reason: &str,
        signal: Option<i32>,
        expired: bool,
    ) {
        self.events.task("task-revoked", info, |fields| {
            fields.insert("terminated", signal.is_some());
            fields.insert("signum", signal.map_or(Value::Null, |signal| Value::Int(signal.into())));
            fields.insert("expired", expired);
            if let Some(id) = reason.strip_prefix("duplicate of ") {
                fields.insert("celeriac", Map::from_iter([("duplicate_of", Value::from(id))]));
            }
        });
        let meta = TaskMeta::revoked(&info.headers.id, reason);
        if info.policy.store_errors {
            self.store_for(info, meta.clone()).await;
        }
        self.end_workflow(Ended { settled: true, ..ended(info) }, &info.body, &meta).await;
    }

    /// Passes the end of a task that has no outcome of its own to its chord and to the rest of its chain.
    async fn end_workflow(&self, ended: Ended<'_>, body: &EncodedBody, meta: &TaskMeta) {
        if let Ok(body) = self.decode(body).await {
            self.writer.end_part(ended, body.embed.chord, meta).await;
            // An earlier delivery that has succeeded has sent the next step.
            let has_succeeded =
                async || self.store.fetch(&meta.id).await.is_ok_and(|meta| meta.state == State::Success);
            if !(body.embed.chain.is_empty() || ended.again && has_succeeded().await) {
                self.writer.abandon(ended, body.embed.chain, meta).await;
            }
        }
    }

    pub(super) async fn call_errbacks(
        &self,
        task: &TaskHeaders,
        origin: &Origin,
        body: &EncodedBody,
        failure: &TaskMeta,
        mut errbacks: Vec<Signature>,
    ) {
        if !errbacks.is_empty() {
            let (Origin { exchange, routing_key, .. }, hostname) = (origin, &*self.hostname);
            let received = Received { body: self.decode(body).await.ok(), exchange, routing_key, hostname };
            describe_failure(&mut errbacks, task, Some(received), failure);
            after_failure(&self.chords.sender(task), &task.id, errbacks).await;
        }
    }

    async fn call_errbacks_of(&self, info: &RequestInfo, failure: &TaskMeta) {
        let errbacks = self.decode(&info.body).await.map(|body| body.embed.errbacks).unwrap_or_default();
        self.call_errbacks(&info.headers, &info.origin, &info.body, failure, errbacks).await;
    }

    /// Reports a task that was cancelled because the broker is lost. It runs again
    /// (`celery/worker/request.py`, `_announce_cancelled`).
    pub(super) async fn announce_cancelled(&self, info: &RequestInfo) {
        self.events.task("task-cancelled", info, |_| {});
        if !info.policy.ignore_result {
            let exception = Exception::new("Retry", "celery.exceptions", "cancelled by Celery");
            self.store_for(info, TaskMeta::retry(&info.headers.id, exception, None)).await;
        }
    }

    /// Stores the state of a task. Returns an error that it has logged.
    ///
    /// If its message is settled already, the store may keep the result and write it later. Otherwise this waits for
    /// the store, and the message should go back to its queue after a recoverable error.
    pub(super) async fn store(&self, mut meta: TaskMeta, report: Report<'_>) -> Option<Error> {
        let headers = report.headers;
        meta.date_done = meta.state.is_ready().then(|| time::iso(self.producer.now()));
        meta.group_id = headers.group.clone();
        meta.parent_id = headers.parent_id.clone();
        if meta.extended.is_some() && !headers.stamps.is_empty() {
            meta.other = headers.stamps.clone();
            meta.other.insert("stamped_headers", stamped_headers(headers));
        }
        let error = self.writer.write(&meta, report).await.err()?;
        tracing::error!("Cannot store the result of {}[{}]: {error}", headers.task, headers.id);
        Some(error)
    }

    /// Stores a state that a request has not reached by its own code.
    async fn store_for(&self, info: &RequestInfo, meta: TaskMeta) {
        let extended = self.extended_by_body(&info.headers, &info.origin, &info.body).await;
        self.store(TaskMeta { extended, ..meta }, Report::new(&info.headers, &info.reply_to(), true)).await;
    }

    /// Keeps the message of a task that has failed for good, if `celeriac_keep_failed` is set.
    pub(super) async fn keep(&self, info: &RequestInfo, exception: &str, traceback: &str) {
        if let Some(keeper) = &self.producer.keeper {
            let failed = Failed::of(info, &self.hostname, exception, traceback);
            // Boxed, so that the futures of all other tasks stay small.
            Box::pin(keeper.keep(info.message(), failed)).await;
        }
    }

    /// The stored state of a task; `None` if the store cannot say.
    pub(super) async fn stored(&self, id: &str) -> Result<Option<TaskMeta>, Error> {
        // Replies go to the caller.
        if self.store.name() == "rpc" {
            return Ok(None);
        }
        match self.store.fetch(id).await {
            Err(error @ (Error::Unavailable { .. } | Error::Invalid { .. })) => Err(error),
            fetched => Ok(fetched.ok()),
        }
    }

    /// The additional fields of results with `result_extended`.
    pub(super) fn extended(&self, headers: &TaskHeaders, origin: &Origin, body: &Body) -> Option<Extended> {
        self.result_extended.then(|| Extended {
            name: Some(headers.task.clone()),
            args: Value::List(body.args.clone()),
            kwargs: Value::Map(body.kwargs.clone()),
            worker: Some(self.hostname.to_string()),
            retries: Some(headers.retries),
            queue: Some(origin.routing_key.clone()),
        })
    }

    async fn decode(&self, body: &EncodedBody) -> Result<Body, celeriac_protocol::TaskError> {
        offload::decode(body, &self.accept, EncodedBody::decode).await
    }

    async fn extended_by_body(
        &self,
        headers: &TaskHeaders,
        origin: &Origin,
        body: &EncodedBody,
    ) -> Option<Extended> {
        let body =
            self.result_extended.then(|| offload::decode(body, &self.accept, EncodedBody::decode_lazily))?;
        self.extended(headers, origin, &body.await.unwrap_or_default())
    }
}

#[async_trait]
impl Backend for Tracer {
    async fn discard(&self, mut request: Box<Request>, revocation: Revocation) {
        let info = request.info.clone();
        revocation.tell(&info, &self.counters);
        self.announce_revoked(&info, revocation.state(), None, revocation.is_expired()).await;
        if info.headers.other.get(celeriac_limits::CANCELLED).is_some() {
            self.call_errbacks_of(&info, &TaskMeta::revoked(&info.headers.id, revocation.state())).await;
        }
        request.end(Outcome::Revoked, &self.events);
    }

    async fn dismiss(&self, mut request: Box<Request>, why: Dismissal) {
        if !matches!(why, Dismissal::Duplicate(_))
            && let Err(error) =
                offload::decode(&request.info.body, &self.accept, EncodedBody::decode_lazily).await
        {
            return unreadable::settle(self, request, &error.to_string()).await;
        }
        let (info, text) = (request.info.clone(), why.tell(&request.info, &self.counters));
        let RequestInfo { headers, body, .. } = &*info;
        if let Dismissal::Duplicate(_) = why {
            self.announce_revoked(&info, &text, None, false).await;
            self.call_errbacks_of(&info, &TaskMeta::revoked(&headers.id, &text)).await;
            return request.end(Outcome::Revoked, &self.events);
        }
        let exception = Exception::new("TypeError", "builtins", text);
        let (shown, meta) = (exception.repr(), TaskMeta::failure(&headers.id, exception, None));
        if info.policy.store_errors {
            self.store_for(&info, meta.clone()).await;
        }
        self.end_workflow(Ended { settled: true, ..ended(&info) }, body, &meta).await;
        self.call_errbacks_of(&info, &meta).await;
        self.events.task("task-failed", &info, |fields| drop(fields.insert("exception", shown.as_str())));
        self.keep(&info, &shown, "").await;
        request.end(Outcome::Unreadable, &self.events);
    }

    /// `celery/worker/consumer/consumer.py`, `on_unknown_task`.
    async fn unregistered(&self, message: &TaskMessage, origin: &Origin) {
        log_unregistered(message);
        let headers = &message.headers;
        let name = repr::value(&headers.task.as_str().into());
        let fields =
            [("uuid", headers.id.as_str().into()), ("exception", format!("NotRegistered({name})").into())];
        self.events.send("task-failed", Map::from_iter(fields));
        let exception = Exception::new("NotRegistered", "celery.exceptions", name);
        let meta = TaskMeta::failure(&headers.id, exception, None);
        let stores_errors = !headers.ignore_result;
        if stores_errors {
            self.store(meta.clone(), Report::new(headers, &reply_to(headers, &message.properties), true))
                .await;
        }
        let reply_to = message.properties.reply_to.as_deref();
        let ended = Ended { headers, reply_to, again: origin.redelivered, settled: true, stores_errors };
        self.end_workflow(ended, &message.body, &meta).await;
    }

    async fn has_ended(&self, _task: &str, id: &str) -> Option<bool> {
        Some(self.stored(id).await.ok()?.is_some_and(|meta| meta.state.is_ready()))
    }

    async fn mark_revoked(&self, id: &str) -> Result<(), String> {
        mark_revoked(&self.store, id).await.map_err(|error| error.to_string())
    }

    async fn lost(&self, message: &TaskMessage, loss: Loss<'_>) -> Result<bool, String> {
        let Loss { origin, worker, reason } = loss;
        let TaskMessage { headers, properties, body } = message;
        let (stores_errors, reply) = (!headers.ignore_result, properties.reply_to.as_deref());
        let ended = Ended { headers, reply_to: reply, again: true, settled: false, stores_errors };
        let exception = Exception::new("WorkerLostError", "billiard.exceptions", reason);
        let stored = match self.stored(&headers.id).await {
            // Only a final state has a value that may be unreadable here.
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
        let report = Report::new(headers, &reply_to, false);
        if stores_errors && self.store(stored, report).await.is_some_and(|error| error.is_recoverable()) {
            return Err("the result store is unavailable".to_owned());
        }
        self.end_workflow(ended, body, &meta).await;
        let errbacks = self.decode(body).await.map(|body| body.embed.errbacks).unwrap_or_default();
        self.call_errbacks(headers, origin, body, &meta, errbacks).await;
        self.events.send_for(worker, "task-failed", Map::from_iter(fields));
        Ok(true)
    }

    fn has_outage(&self) -> bool {
        self.writer.has_outage()
    }
}

/// A request as its workflow sees it.
pub(super) fn ended(info: &RequestInfo) -> Ended<'_> {
    Ended {
        headers: &info.headers,
        reply_to: info.properties.reply_to.as_deref(),
        again: info.origin.redelivered,
        settled: info.is_settled(),
        stores_errors: info.policy.store_errors,
    }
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
