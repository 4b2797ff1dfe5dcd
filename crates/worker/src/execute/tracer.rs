//! Steps that outcomes of Rust tasks share: storing a state, ending a workflow, calling errbacks, reporting a revoke.

use std::sync::Arc;

use celeriac_protocol::codec::{self, Accept, Foreign, Serializer};
use celeriac_protocol::result::{Exception, Extended};
use celeriac_protocol::{
    Body, EncodedBody, Map, Signature, State, TaskHeaders, TaskMessage, TaskMeta, Value, time,
};
use celeriac_results::{Error, Report, ResultStore};

use super::unrun::Unrun;
use crate::base::offload;
use crate::base::outbox::{Outbox, Write};
use crate::failed::{Failed, Keeper};
use crate::metrics::counters::Counters;
use crate::observe::events::Dispatcher;
use crate::publish::Producer;
use crate::publish::canvas::{Chords, Ended, Received, after_failure, describe_failure, stamped_headers};
use crate::request::revokes::Revokes;
use crate::request::{Handovers, Origin, RequestInfo, is_redelivered, reply_to};
use crate::settings::AppSettings;
use crate::task::Environment;

/// The services that native tasks need around their code (`celery/app/trace.py`, `build_tracer`).
pub(crate) struct Tracer {
    pub(crate) hostname: Arc<str>,
    /// The id of this process. Asking the system for each task would take longer.
    pub(crate) pid: u32,
    pub(crate) accept: Accept,
    pub(crate) result_extended: bool,
    /// Repeats writes to the broker and the result store until they succeed.
    pub(crate) outbox: Arc<Outbox>,
    /// Saves the messages that are rejected without a run.
    pub(crate) unrun: Arc<Unrun>,
    pub(crate) store: Arc<dyn ResultStore>,
    pub(crate) chords: Chords,
    pub(crate) app: Arc<AppSettings>,
    /// Saves the messages of failed tasks, for `celeriac failed`.
    pub(crate) keeper: Option<Arc<Keeper>>,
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
            fields.insert("signum", signal);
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

    /// For a task that is revoked, lost or cannot run: counts it in its chord, and gives the later steps of its chain
    /// its state.
    pub(super) async fn end_workflow(&self, ended: Ended<'_>, body: &EncodedBody, meta: &TaskMeta) {
        if let Ok(body) = self.decode(body).await {
            self.end_part(ended, body.embed.chord.as_ref(), meta).await;
            // If an earlier delivery (`again`) has succeeded, that run has sent the next step, so the chain goes on.
            let has_succeeded =
                async || self.store.fetch(&meta.id).await.is_ok_and(|meta| meta.state == State::Success);
            let is_continued = body.embed.chain.is_empty() || (ended.again && has_succeeded().await);
            if !is_continued {
                self.chords.abandon(ended, body.embed.chain, meta).await;
            }
        }
    }

    /// Fails a task that cannot run here, with an exception and its text for monitors. Its workflow ends as far as its body can be read.
    pub(super) async fn fail_unrun(
        &self,
        message: &TaskMessage,
        origin: &Origin,
        (exception, shown): (Exception, String),
        stores_errors: bool,
    ) {
        let TaskMessage { headers, properties, body } = message;
        let fields = [("uuid", headers.id.as_str().into()), ("exception", shown.into())];
        self.events.send("task-failed", Map::from_iter(fields));
        let meta = TaskMeta::failure(&headers.id, exception, None);
        if stores_errors {
            self.store(meta.clone(), Report::new(headers, &reply_to(headers, properties))).await;
        }
        let Some(body) = offload::decode(body, &self.accept, readable_part).await else { return };
        let (reply_to, again) = (properties.reply_to.as_deref(), is_redelivered(headers, origin));
        self.end_workflow(
            Ended { headers, reply_to, again, settled: true, stores_errors, uncommitted: None },
            &body,
            &meta,
        )
        .await;
        // Errbacks are left out in Celery's mode of delivery, and where the broker delivers a rejected message again.
        if self.unrun.is_final {
            self.call_errbacks_in(headers, origin, &body, &meta).await;
        }
    }

    /// Counts a task in the chord with this body. Returns false if the store has failed, so the task should run again.
    pub(super) async fn end_part(
        &self,
        ended: Ended<'_>,
        body: Option<&Signature>,
        outcome: &TaskMeta,
    ) -> bool {
        let Some(body) = body else { return true };
        self.chords.end_task(ended, body, outcome).await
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

    pub(super) async fn call_errbacks_in(
        &self,
        task: &TaskHeaders,
        origin: &Origin,
        body: &EncodedBody,
        failure: &TaskMeta,
    ) {
        let errbacks = self.decode(body).await.map(|body| body.embed.errbacks).unwrap_or_default();
        self.call_errbacks(task, origin, body, failure, errbacks).await;
    }

    pub(super) async fn call_errbacks_of(&self, info: &RequestInfo, failure: &TaskMeta) {
        self.call_errbacks_in(&info.headers, &info.origin, &info.body, failure).await;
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
    /// The write is repeated during an outage, so the error is a recoverable one only if the settings limit the
    /// attempts. An unsettled message should then go back to its queue.
    pub(super) async fn store(&self, mut meta: TaskMeta, report: Report<'_>) -> Option<Error> {
        let headers = report.headers;
        self.complete(&mut meta, headers);
        let attempt = |is_delayed| {
            let mut report = report;
            report.is_delayed = is_delayed;
            report.worker.get_or_insert(&self.hostname);
            self.store.report(&meta, report)
        };
        let error = self.outbox.writes.insist(Write::to_store("result", headers), attempt).await.err()?;
        tracing::error!("Cannot store the result of {}[{}]: {error}", headers.task, headers.id);
        Some(error)
    }

    /// Adds the time, the group, the parent and the stamps of a task to its state.
    pub(super) fn complete(&self, meta: &mut TaskMeta, headers: &TaskHeaders) {
        meta.date_done = meta.state.is_ready().then(|| time::iso(self.producer.now()));
        meta.group_id = headers.group.clone();
        meta.parent_id = headers.parent_id.clone();
        if meta.extended.is_some() && !headers.stamps.is_empty() {
            meta.other = headers.stamps.clone();
            meta.other.insert("stamped_headers", stamped_headers(headers));
        }
    }

    /// Stores a state that a request has not reached by its own code.
    pub(super) async fn store_for(&self, info: &RequestInfo, meta: TaskMeta) {
        let extended = self.extended_by_body(&info.headers, &info.origin, &info.body).await;
        let reply_to = info.reply_to();
        let mut report = Report::new(&info.headers, &reply_to);
        report.queue = Some(&info.origin.queue);
        report.body = Some(&info.body).filter(|body| self.accept.allows(&body.content_type));
        self.store(TaskMeta { extended, ..meta }, report).await;
    }

    /// Keeps the message of a task that has failed for good, if `celeriac_keep_failed` is set.
    pub(super) async fn keep(&self, info: &RequestInfo, exception: &str, traceback: &str) {
        if let Some(keeper) = self.keeper.as_ref().filter(|keeper| keeper.keeps_failed) {
            let failed = Failed::of(info, &self.hostname, exception, traceback);
            // Boxed, so that the futures of all other tasks stay small.
            Box::pin(keeper.keep_with_retries(&self.outbox, info.message(), failed)).await;
        }
    }

    /// The stored state of a task; `None` if the store cannot say.
    pub(super) async fn stored(&self, id: &str) -> Result<Option<TaskMeta>, Error> {
        // `rpc://` sends each state to the caller, so a worker cannot read it.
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

    pub(super) async fn decode(&self, body: &EncodedBody) -> Result<Body, celeriac_protocol::TaskError> {
        offload::decode(body, &self.accept, EncodedBody::decode).await
    }

    pub(super) async fn extended_by_body(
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

/// The body itself if Rust can decode it. Otherwise a copy with empty arguments, which keeps only the third item of
/// `[args, kwargs, embed]`: the workflow.
fn readable_part(body: &EncodedBody, accept: &Accept) -> Option<EncodedBody> {
    if body.decode(accept).is_ok() {
        return Some(body.clone());
    }
    let parts = codec::decode(body, &accept.with_foreign(Foreign::Keep)).ok()?;
    let bare =
        Value::List(vec![Value::List(Vec::new()), Map::new().into(), parts.as_list()?.get(2)?.clone()]);
    codec::encode(&bare, Serializer::from_content_type(&body.content_type)?, None).ok()
}

/// A request as its workflow sees it. `again`: it may have ended before. `settled`: it does not run again.
pub(super) fn ended(info: &RequestInfo) -> Ended<'_> {
    Ended {
        headers: &info.headers,
        reply_to: info.properties.reply_to.as_deref(),
        again: info.is_redelivered(),
        settled: info.is_settled(),
        stores_errors: info.policy.store_errors,
        uncommitted: None,
    }
}
