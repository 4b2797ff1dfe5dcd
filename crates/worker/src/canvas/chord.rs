//! Counts the parts of chords in the result store, where the last part calls the body (`celery/backends/redis.py`,
//! `on_chord_part_return`). Ends the tasks that never run, since they may be parts too.
//!
//! All of this comes before the message of the task is settled: if the worker dies in between, it is repeated. The
//! methods return false when the store has failed, and the task should run again for that.

mod join;

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{Signature, TaskHeaders, TaskMeta, Value, time};
use celeriac_results::{CHORD_CLAIM, ChordHeader, ChordPart, Error, ReplyTo, ResultStore, Retry};
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use self::join::{Reason, join};
use super::callbacks;
use super::open::unreached;
use super::send::SignatureSender;
use super::signatures::{is, new_id, signatures, tasks, text};
use crate::publish::Producer;

/// Counts the parts of chords.
pub(crate) struct Chords {
    pub(crate) producer: Arc<Producer>,
    pub(crate) store: Arc<dyn ResultStore>,
    pub(crate) retry: Retry,
    /// `result_chord_join_timeout`: how long the last part waits for missing results.
    pub(crate) join_timeout: Duration,
}

/// The task that has ended.
#[derive(Clone, Copy)]
pub(crate) struct Ended<'a> {
    pub(crate) headers: &'a TaskHeaders,
    /// The queue of its caller, for `rpc://`.
    pub(crate) reply_to: Option<&'a str>,
    /// Whether it may have ended before.
    pub(crate) again: bool,
    /// Whether its message is settled: then it does not run again.
    pub(crate) settled: bool,
    /// Whether its failure is stored, and so that of the tasks after it.
    pub(crate) stores_errors: bool,
}

impl Chords {
    /// Counts the task in its chord, if it has one.
    pub(crate) async fn end_task(
        &self,
        ended: Ended<'_>,
        body: Option<Signature>,
        outcome: &TaskMeta,
    ) -> bool {
        let Some((body, group)) = body.zip(ended.headers.group.as_deref()) else { return true };
        self.end_part(ended, group, ended.headers.group_index, outcome, &body).await
    }

    /// Ends the steps that never run after a failure: a client may wait for them, or a chord count them
    /// (`celery/backends/base.py`, `mark_as_failure`, which does not look into groups and chords).
    pub(crate) async fn abandon(&self, ended: Ended<'_>, steps: Vec<Signature>, failure: &TaskMeta) -> bool {
        for Signature { task, mut options, .. } in unreached(steps) {
            let id = text(&options, "task_id");
            let (group_id, parent_id) = (text(&options, "group_id"), text(&options, "parent_id"));
            let meta =
                TaskMeta { id: id.clone().unwrap_or_else(new_id), group_id, parent_id, ..failure.clone() };
            if ended.stores_errors && id.is_some() && !self.store_failure(ended, &task, meta.clone()).await {
                return false;
            }
            let body = options.remove("chord").and_then(|body| Signature::from_value(body).ok());
            let index = options.get("group_index").and_then(Value::as_i64);
            if let Some((body, group)) = body.zip(meta.group_id.as_deref())
                && !self.end_part(ended, group, index, &meta, &body).await
            {
                return false;
            }
        }
        true
    }

    /// Counts a part. The last one calls the body with all results, or fails it.
    ///
    /// A part that cannot be counted and cannot run again fails the chord, which would wait forever. Celery acknowledges
    /// such a part, and the chord never ends.
    fn end_part<'a>(
        &'a self,
        ended: Ended<'a>,
        group: &'a str,
        index: Option<i64>,
        TaskMeta { id, state, result, .. }: &'a TaskMeta,
        body: &'a Signature,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let claimant = &new_id();
            // The store may have counted it although it gave no answer.
            let mut again = ended.again;
            let count = move || {
                let part =
                    ChordPart { group, index, id, state, result, again: std::mem::replace(&mut again, true) };
                async move { self.store.claim_chord(&part, claimant).await }
            };
            match self.retry.insist(id, count).await {
                Ok(Some(header)) => self.finish(ended, group, claimant, &header, body).await,
                Ok(None) => true,
                Err(error) => {
                    tracing::error!("{id} is not counted in the chord {group}: {error}");
                    !runs_again(ended, &error)
                        && self.fail(ended, group, body, format!("Join error: {error}").into()).await
                }
            }
        })
    }

    /// Calls or fails the body while this worker has the claim to do so, however long the broker is away.
    async fn finish(
        &self,
        mut ended: Ended<'_>,
        group: &str,
        claimant: &str,
        header: &ChordHeader,
        body: &Signature,
    ) -> bool {
        let renew = || self.store.renew_chord_claim(group, claimant);
        let keep_claim = || async {
            sleep(CHORD_CLAIM / 4).await;
            while matches!(timeout(CHORD_CLAIM / 4, renew()).await, Ok(Ok(true))) {
                sleep(CHORD_CLAIM / 4).await;
            }
        };
        let has_ended = loop {
            tokio::select! {
                biased;
                has_ended = self.call(ended, group, header, body) => break has_ended,
                () = keep_claim() => ended.again = true,
            }
            // The claim may expire now, and a second delivery of a part may take it.
            match self.retry.insist(group, renew).await {
                Ok(true) => {}
                Ok(false) => return true,
                Err(error) if runs_again(ended, &error) => return false,
                // A body that is called twice is better than one that is never called.
                Err(_) => break self.call(ended, group, header, body).await,
            }
        };
        if has_ended && let Err(error) = self.retry.insist(group, || self.store.chord_done(group)).await {
            tracing::error!("Cannot delete the parts of the chord {group}: {error}");
        }
        has_ended
    }

    async fn call(&self, ended: Ended<'_>, group: &str, header: &ChordHeader, body: &Signature) -> bool {
        let reason = match join(header.clone(), &*self.store, self.join_timeout).await {
            Ok(results) => match self.sender(ended.headers).send(body.clone(), &[results]).await {
                Ok(_) => return true,
                Err(error) => format!("Callback error: {error}").into(),
            },
            Err(reason) => reason,
        };
        self.fail(ended, group, body, reason).await
    }

    /// Stores that the body is never called, and sends its errbacks (`celery/backends/base.py`,
    /// `chord_error_from_stack`; for the members of a group it stores the part's own error).
    async fn fail(&self, ended: Ended<'_>, group: &str, body: &Signature, reason: Reason) -> bool {
        tracing::error!("Chord {group} raised: {}", reason.text);
        let is_group = is(body, "group");
        let exception = reason.cause.filter(|_| is_group);
        let exception =
            exception.unwrap_or_else(|| Exception::new("ChordError", "celery.exceptions", reason.text));
        let failure = TaskMeta::failure("", exception, None);
        let ended = Ended { stores_errors: true, ..ended };
        // Python's clients may wait for the id of a chain or group itself.
        if let Some(id) = text(&body.options, "task_id").filter(|_| body.subtask_type.is_some())
            && !self.store_failure(ended, &body.task, TaskMeta { id, ..failure.clone() }).await
        {
            return false;
        }
        if !self.abandon(ended, vec![body.clone()], &failure).await {
            return false;
        }
        let failed = if is_group { tasks(body) } else { vec![body.clone()] };
        for id in failed.iter().filter_map(|task| text(&task.options, "task_id")) {
            let errbacks = signatures(body.options.get("link_error").cloned());
            callbacks::after_failure(&self.sender(&TaskHeaders::new(&body.task, &id)), &id, errbacks).await;
        }
        true
    }

    async fn store_failure(&self, ended: Ended<'_>, task: &str, mut meta: TaskMeta) -> bool {
        meta.date_done = Some(time::iso(self.producer.now()));
        let reply_to =
            ReplyTo { queue: ended.reply_to.unwrap_or_default().to_owned(), correlation_id: meta.id.clone() };
        let stored = if ended.settled {
            self.store.hold(&meta, Some(&reply_to)).await
        } else {
            self.retry.insist(&meta.id, || self.store.store(&meta, Some(&reply_to))).await
        };
        let Err(error) = stored else { return true };
        tracing::error!("Cannot store the result of {task}[{}]: {error}", meta.id);
        !runs_again(ended, &error)
    }

    /// Sends signatures on behalf of a task.
    pub(crate) fn sender<'a>(&'a self, parent: &'a TaskHeaders) -> SignatureSender<'a> {
        SignatureSender { producer: &self.producer, store: &*self.store, parent: Some(parent) }
    }
}

/// Whether the task should run again because of this error.
fn runs_again(ended: Ended<'_>, error: &Error) -> bool {
    error.is_recoverable() && !ended.settled
}
