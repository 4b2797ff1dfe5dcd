//! Counts the *parts* of chords, the tasks of their headers, in the result store (`celery/backends/redis.py`,
//! `on_chord_part_return`). The last part gets the *claim*, a lease on the right to call the body. After a failure, the tasks
//! that never run are *abandoned*: they are stored as failed, and counted if they are parts too.
//!
//! All of this comes before the message of the task is settled: if the worker dies in between, it is repeated. The
//! methods return false when the store has failed, and the task should run again for that.

mod join;
mod uncommitted;

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{Embed, Signature, TaskHeaders, TaskMeta, Value, time};
use celeriac_results::{CHORD_CLAIM, ChordHeader, ChordPart, Error, ReplyTo, ResultStore};
use tokio::time::{sleep, timeout};

use self::join::{Reason, is_of_revoked_workflow, join};
use self::uncommitted::Part;
pub(crate) use self::uncommitted::UncommittedParts;
use super::callbacks;
use super::failure::describe;
use super::open::Unreached;
use super::send::SignatureSender;
use super::signatures::{is, new_id, signatures, tasks, text};
use crate::base::arguments::log_values;
use crate::base::log_target;
use crate::base::outbox::{Outbox, Write};
use crate::publish::Producer;

/// The interval between two renewals of a claim, and how long one may take.
const RENEWAL: Duration = Duration::from_millis(CHORD_CLAIM.as_millis() as u64 / 4);
/// How long the sending of a body may pause while the claim is renewed. After that, the sending is dropped and starts
/// over, because it may hold a connection that the renewal or other tasks wait for.
const MAX_SUSPENSION: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct Chords {
    pub(crate) producer: Arc<Producer>,
    pub(crate) store: Arc<dyn ResultStore>,
    /// Repeats writes during an outage of the store or the broker.
    pub(crate) outbox: Arc<Outbox>,
    /// `result_chord_join_timeout`: how long the last part waits for missing results.
    pub(crate) join_timeout: Duration,
}

#[derive(Clone, Copy)]
pub(crate) struct Ended<'a> {
    pub(crate) headers: &'a TaskHeaders,
    /// The queue of its caller, for `rpc://`.
    pub(crate) reply_to: Option<&'a str>,
    /// Whether it may have ended before, so that the store may have counted it already.
    pub(crate) again: bool,
    /// Whether its message is settled: then it does not run again.
    pub(crate) settled: bool,
    /// Whether its failure is stored. If so, the failures of the steps after it are stored too.
    pub(crate) stores_errors: bool,
    /// Set while its writes are only collected for one commit.
    pub(crate) uncommitted: Option<&'a UncommittedParts>,
}

/// A chord that the end of a task may complete.
#[derive(Clone, Copy)]
pub(super) struct Chord<'a> {
    pub(super) ended: Ended<'a>,
    pub(super) group: &'a str,
    pub(super) body: &'a Signature,
}

struct Abandoned {
    tasks: Unreached,
    failure: TaskMeta,
    /// Whether the failure is stored for those tasks too that do not ask for their result.
    stores_errors: bool,
    /// The group id of the chord whose body they are. Its parts are deleted when all of these tasks have ended.
    chord: Option<String>,
}

/// What is left to do after a part.
enum Next {
    Nothing,
    /// The body is never called.
    Abandon(Box<Abandoned>),
    /// The store has failed, and the task should run again.
    RunAgain,
}

impl Chords {
    /// Counts the task in its chord, if it has one. The id of the header's `group` identifies a chord.
    pub(crate) async fn end_task(&self, ended: Ended<'_>, body: &Signature, outcome: &TaskMeta) -> bool {
        let Some(group) = ended.headers.group.as_deref() else { return true };
        let chord = Chord { ended, group, body };
        // Boxed, so that the futures of all other tasks stay small.
        let next = Box::pin(self.end_part(chord, ended.headers.group_index, outcome)).await;
        self.follow(ended, next).await
    }

    /// For `celery.chord_unlock`: calls or fails the body of a complete chord, unless another worker has the claim.
    pub(super) async fn unlock(&self, chord: Chord<'_>, header: &ChordHeader) -> bool {
        let Chord { ended, group, .. } = chord;
        let claimant = &new_id();
        match self.insist(ended, || self.store.renew_chord_claim(group, claimant)).await {
            Ok(true) => {}
            Ok(false) => return true, // another worker has the claim
            Err(_) => return false,
        }
        let next = self.call_with_claim(chord, header, claimant).await;
        self.follow(ended, next).await
    }

    /// Calls or fails the body of a chord that the task's uncommitted parts complete.
    pub(crate) async fn complete(&self, ended: Ended<'_>, group: &str) -> bool {
        let parts = ended.uncommitted.map(|parts| parts.take(group)).unwrap_or_default();
        let Some(Part { body, .. }) = parts.first() else { return false };
        let uncounted = Vec::from_iter(parts.iter().map(Part::for_store));
        let write = Write { retries_forever: true, ..Write::to_store("workflow", ended.headers) };
        let next = match self.outbox.insist(write, |_| self.store.chord_header(group, &uncounted)).await {
            Ok(header) => self.call_with_claim(Chord { ended, group, body }, &header, &new_id()).await,
            Err(error) => {
                let abandoned = self.fail(group, body, format!("Join error: {error}").into()).await;
                Next::Abandon(Box::new(Abandoned { chord: Some(group.to_owned()), ..abandoned }))
            }
        };
        self.follow(ended, next).await
    }

    async fn follow(&self, ended: Ended<'_>, next: Next) -> bool {
        match next {
            Next::Nothing => true,
            Next::Abandon(abandoned) => Box::pin(self.end_all(ended, *abandoned)).await,
            Next::RunAgain => false,
        }
    }

    /// Ends the steps that never run after a failure: a client may wait for them, or a chord count them
    /// (`celery/backends/base.py`, `mark_as_failure`, which does not look into groups).
    pub(crate) async fn abandon(&self, ended: Ended<'_>, steps: Vec<Signature>, failure: &TaskMeta) -> bool {
        let (tasks, failure) = (Unreached::new(Embed::unpack(steps)), failure.clone());
        let abandoned = Abandoned { tasks, failure, stores_errors: ended.stores_errors, chord: None };
        Box::pin(self.end_all(ended, abandoned)).await
    }

    /// Stores the failure for each of these tasks, and counts it in its chord. A chord that fails by that adds its body to the stack.
    async fn end_all(&self, ended: Ended<'_>, first: Abandoned) -> bool {
        let mut failed_chords: HashSet<_> = first.chord.iter().cloned().collect();
        let mut stack = vec![first];
        while let Some(Abandoned { tasks, failure, stores_errors, chord }) = stack.last_mut() {
            let Some(Signature { task, mut options, .. }) = tasks.next() else {
                if let Some(group) = chord {
                    self.done(ended, group).await;
                }
                stack.pop();
                continue;
            };
            let id = text(&options, "task_id");
            let wants_result = options.get("ignore_result").and_then(Value::as_bool) == Some(false);
            let is_awaited = id.is_some() && (*stores_errors || wants_result);
            let (group_id, parent_id) = (text(&options, "group_id"), text(&options, "parent_id"));
            let meta = TaskMeta { id: id.unwrap_or_else(new_id), group_id, parent_id, ..failure.clone() };
            if is_awaited && !self.store_failure(ended, &task, meta.clone()).await {
                return false;
            }
            let body = options.remove("chord").and_then(|body| Signature::from_value(body).ok());
            let group = meta.group_id.as_deref().filter(|group| !failed_chords.contains(*group));
            let Some((body, group)) = body.zip(group) else { continue };
            let index = options.get("group_index").and_then(Value::as_i64);
            match self.end_part(Chord { ended, group, body: &body }, index, &meta).await {
                Next::Nothing => {}
                Next::Abandon(abandoned) => {
                    failed_chords.insert(group.to_owned());
                    stack.push(*abandoned);
                }
                Next::RunAgain => return false,
            }
        }
        true
    }

    /// Counts a part. The last one calls the body with all results, or fails it.
    ///
    /// A part that cannot be counted and cannot run again fails the chord, which would wait forever. Celery acknowledges
    /// such a part, and the chord never ends.
    async fn end_part(&self, chord: Chord<'_>, index: Option<i64>, outcome: &TaskMeta) -> Next {
        let Chord { ended, group, body } = chord;
        let TaskMeta { id, state, result, .. } = outcome;
        if let Some(parts) = ended.uncommitted {
            parts.add(Part { group: group.to_owned(), index, outcome: outcome.clone(), body: body.clone() });
        }
        let claimant = &new_id();
        // Each attempt after the first is flagged `again`: the store may have counted the part without answering.
        let mut again = ended.again;
        let count = move || {
            let part =
                ChordPart { group, index, id, state, result, again: std::mem::replace(&mut again, true) };
            async move { self.store.claim_chord(&part, claimant).await }
        };
        match self.insist(ended, count).await {
            Ok(Some(header)) => self.call_with_claim(chord, &header, claimant).await,
            Ok(None) => Next::Nothing,
            Err(error) => {
                tracing::error!(target: log_target::CHORD, "Cannot count {id} in the chord {group}: {error}");
                if runs_again(ended, &error) {
                    return Next::RunAgain;
                }
                Next::Abandon(Box::new(self.fail(group, body, format!("Join error: {error}").into()).await))
            }
        }
    }

    /// Calls the body only while this worker has the claim to do so, however long the broker is away.
    async fn call_with_claim(&self, chord: Chord<'_>, header: &ChordHeader, claimant: &str) -> Next {
        let Chord { ended, group, .. } = chord;
        let renew = || self.store.renew_chord_claim(group, claimant);
        let keep_claim = || async {
            sleep(RENEWAL).await;
            while matches!(timeout(RENEWAL, renew()).await, Ok(Ok(true))) {
                sleep(RENEWAL).await;
            }
        };
        let mut call = Box::pin(self.call(chord, header));
        let called = loop {
            tokio::select! {
                biased;
                called = &mut call => break called,
                () = keep_claim() => {}
            }
            // The claim may expire now, and a second delivery of a part may take it. The call is suspended, not dropped:
            // a broker that only stalls still takes the message that is on its way.
            let mut renewal = pin!(self.insist(ended, renew));
            let renewed = match timeout(MAX_SUSPENSION, &mut renewal).await {
                Ok(renewed) => renewed,
                Err(_) => {
                    call = Box::pin(self.call(chord, header));
                    renewal.await
                }
            };
            match renewed {
                Ok(true) => {}
                Ok(false) => return Next::Nothing, // another worker has the claim now
                Err(error) if runs_again(ended, &error) => return Next::RunAgain,
                // A body that is called twice is better than one that is never called.
                Err(_) => break call.await,
            }
        };
        match called {
            Ok(()) => self.done(ended, group).await,
            Err(mut abandoned) => {
                abandoned.chord = Some(group.to_owned());
                return Next::Abandon(abandoned);
            }
        }
        Next::Nothing
    }

    async fn call(&self, chord: Chord<'_>, header: &ChordHeader) -> Result<(), Box<Abandoned>> {
        let Chord { ended, group, body } = chord;
        let reason = match join(header.clone(), &*self.store, self.join_timeout).await {
            Ok(results) => match self.sender(ended.headers).send(body.clone(), &[results]).await {
                Ok(_) => return Ok(()),
                Err(error) => format!("Callback error: {error}").into(),
            },
            Err(reason) => reason,
        };
        Err(Box::new(self.fail(group, body, reason).await))
    }

    /// Sends the errbacks of a body that is never called, and returns its tasks (`celery/backends/base.py`,
    /// `chord_error_from_stack`; the members of a group fail with the part's own error).
    async fn fail(&self, group: &str, body: &Signature, reason: Reason) -> Abandoned {
        if reason.cause.as_ref().is_some_and(is_of_revoked_workflow) {
            let (tasks, failure) = (Unreached::new(vec![body.clone()]), TaskMeta::revoked("", reason.text));
            return Abandoned { tasks, failure, stores_errors: true, chord: None };
        }
        // The exception of a part may quote its arguments. So the error stops at the parenthesis, and only DEBUG has
        // all.
        let summary = reason.text.split('(').next().unwrap_or_default();
        tracing::error!(target: log_target::CHORD, "Chord {group} raised: {summary}");
        log_values(&reason.text);
        let is_group = is(body, "group");
        let failed = if is_group { tasks(body) } else { vec![body.clone()] };
        let exception = reason.cause.filter(|_| is_group);
        let exception =
            exception.unwrap_or_else(|| Exception::new("ChordError", "celery.exceptions", reason.text));
        let failure = TaskMeta::failure("", exception, None);
        for id in failed.iter().filter_map(|task| text(&task.options, "task_id")) {
            let (task, mut errbacks) = (TaskHeaders::new(&body.task, &id), own_errbacks(body));
            describe(&mut errbacks, &task, None, &failure);
            callbacks::after_failure(&self.sender(&task), &id, errbacks).await;
        }
        let mut steps = vec![body.clone()];
        // Python's clients may wait for the id of a chain or group itself.
        if let Some(id) = text(&body.options, "task_id").filter(|_| body.subtask_type.is_some()) {
            let options = [("task_id", id.into())].into_iter().collect();
            steps.push(Signature { options, ..Signature::new(&body.task, Vec::new()) });
        }
        Abandoned { tasks: Unreached::new(steps), failure, stores_errors: true, chord: None }
    }

    /// Deletes the parts of a chord whose body is called or abandoned.
    async fn done(&self, ended: Ended<'_>, group: &str) {
        if let Err(error) = self.insist(ended, || self.store.chord_done(group)).await {
            tracing::error!(target: log_target::CHORD, "Cannot delete the parts of the chord {group}: {error}");
        }
    }

    async fn store_failure(&self, ended: Ended<'_>, task: &str, mut meta: TaskMeta) -> bool {
        meta.date_done = Some(time::iso(self.producer.now()));
        let reply_to =
            ReplyTo { queue: ended.reply_to.unwrap_or_default().to_owned(), correlation_id: meta.id.clone() };
        let stored = self.insist(ended, || self.store.store(&meta, Some(&reply_to))).await;
        let Err(error) = stored else { return true };
        tracing::error!(target: log_target::CHORD, "Cannot store the result of {task}[{}]: {error}", meta.id);
        !runs_again(ended, &error)
    }

    /// Repeats a request to the store during an outage, as far as the settings allow.
    async fn insist<T, F>(&self, ended: Ended<'_>, mut attempt: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.outbox.writes.insist(Write::to_store("workflow", ended.headers), |_| attempt()).await
    }

    pub(crate) fn sender<'a>(&'a self, parent: &'a TaskHeaders) -> SignatureSender<'a> {
        let parent = Some((parent, &*self.outbox));
        SignatureSender { producer: &self.producer, store: &*self.store, parent, kept: None }
    }
}

/// The error callbacks of a body, without those of the chord around it. Celery copies them to the inner body, because its
/// workers never fail the outer one. Here that fails too and calls them, so they would run once for each level.
fn own_errbacks(body: &Signature) -> Vec<Signature> {
    let errbacks = |signature: &Signature| signatures(signature.options.get("link_error").cloned());
    let mut own = errbacks(body);
    // Only Celery sets this option, when it starts the members of a group. Without it, none of them is a copy.
    if body.options.get("add_to_parent").is_some() {
        for outer in signatures(body.options.get("chord").cloned()) {
            let copies = errbacks(&outer);
            own.retain(|errback| !copies.contains(errback));
        }
    }
    own
}

/// Whether the task should run again: the store's error is temporary, and the broker can still redeliver the message.
fn runs_again(ended: Ended<'_>, error: &Error) -> bool {
    error.is_recoverable() && !ended.settled
}
