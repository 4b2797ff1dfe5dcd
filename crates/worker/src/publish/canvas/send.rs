//! Sends signatures: tasks, chains, groups and chords.

use std::sync::Mutex;

use celeriac_broker::lock::lock;
use celeriac_protocol::{Signature, TaskHeaders, Value};
use celeriac_results::{ResultStore, Saved};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::accumulate::accumulate;
use super::open::{Opened, end_id, open};
use super::signatures::{UNLOCK, fill, new_id, prepend, text};
use crate::base::outbox::{Outbox, Write};
use crate::error::SendError;
use crate::publish::{Call, Producer};

/// How many members of a group wait for the broker's confirmation at once.
const IN_FLIGHT: usize = 256;
/// How deep the options of a task may be nested. Workers read 128 levels of a body, and could not even fail the chord of a
/// task that has more. Each chord around a task adds two.
const MAX_NESTING: usize = 120;

/// Sends the first tasks of a workflow for a client. If one cannot be sent, others of its group may have been sent.
pub async fn start(
    producer: &Producer,
    store: &dyn ResultStore,
    workflow: Signature,
) -> Result<(), SendError> {
    SignatureSender { producer, store, parent: None, kept: None }.send(workflow, &[]).await.map(drop)
}

/// Prepares the result store like [`start`], but returns the first tasks with their ids instead of sending them.
///
/// # Errors
/// When the workflow is invalid, or the result store fails.
pub async fn first_calls(
    producer: &Producer,
    store: &dyn ResultStore,
    workflow: Signature,
) -> Result<Vec<(String, Call)>, SendError> {
    let calls = Mutex::default();
    SignatureSender { producer, store, parent: None, kept: Some(&calls) }.send(workflow, &[]).await?;
    Ok(std::mem::take(&mut *lock(&calls)))
}

/// Sends signatures on behalf of a task or a client.
pub(crate) struct SignatureSender<'a> {
    pub(crate) producer: &'a Producer,
    /// Stores the sizes of chords.
    pub(crate) store: &'a dyn ResultStore,
    /// The task on whose behalf they are sent, and the outbox that repeats its writes in an outage; `None` for a
    /// client.
    pub(crate) parent: Option<(&'a TaskHeaders, &'a Outbox)>,
    /// If this is set, the calls are collected here with their ids, and are not sent.
    pub(crate) kept: Option<&'a Mutex<Vec<(String, Call)>>>,
}

impl SignatureSender<'_> {
    /// Sends a signature with further first arguments, and returns the ids of the sent tasks.
    pub(crate) async fn send(&self, signature: Signature, args: &[Value]) -> Result<Vec<String>, SendError> {
        self.nested(signature, args, /* depth */ 0).await
    }

    fn nested<'a>(
        &'a self,
        mut signature: Signature,
        args: &'a [Value],
        depth: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, SendError>> {
        Box::pin(async move {
            prepend(&mut signature, args);
            // `open` finds what starts first. `outer_body` is the body of a chord whose header contains the group.
            match open(signature, depth)? {
                Opened::Task(task) => Ok(vec![self.task(task).await?]),
                Opened::Group { members, args, outer_body } => {
                    self.members(members, &args, outer_body, depth).await
                }
                Opened::Chord { id, mut members, args, body } => {
                    self.start_chord(&id, &mut members, &body, depth).await?;
                    self.members(members, &args, Some(body.into_value()), depth).await
                }
            }
        })
    }

    /// Arranges that the body is called when all members have ended (`celery/backends/base.py`, `apply_chord`).
    async fn start_chord(
        &self,
        group: &str,
        members: &mut [Signature],
        body: &Signature,
        depth: usize,
    ) -> Result<(), SendError> {
        if !self.store.needs_chord_members() {
            let size = members.len();
            return self.deliver(None, || async { Ok(self.store.set_chord_size(group, size).await?) }).await;
        }
        let ids = members.iter_mut().map(|member| end_id(member, depth)).collect::<Result<Vec<_>, _>>()?;
        if self.deliver(None, || async { Ok(self.store.set_chord_members(group, &ids).await?) }).await? {
            return Ok(());
        }
        // The store cannot count the parts, so `celery.chord_unlock` polls their results.
        let mut unlock = Signature::new(UNLOCK, vec![group.into(), body.clone().into_value()]);
        unlock.kwargs.insert("result", ids.iter().map(|id| Saved::result(id)).collect::<Vec<_>>());
        // It is routed like the body, because the default queue may have no worker. `accumulate` finds those options.
        unlock.options = accumulate(Some(body)).options;
        unlock.options.insert("countdown", 1);
        self.task(unlock).await.map(drop)
    }

    async fn task(&self, signature: Signature) -> Result<String, SendError> {
        if signature.options.iter().any(|(_, option)| is_deeper(option, MAX_NESTING)) {
            return Err(SendError::Encode(format!("{}: its workflow is nested too deeply", signature.task)));
        }
        // Celery's option `route_name` has a call routed like the task with that name.
        let route_name = text(&signature.options, "route_name");
        let mut call = Call::from_signature(signature, /* result */ None);
        route_name.iter().for_each(|task| self.producer.router.follow(task, &mut call.options));
        if let Some((parent, _)) = self.parent {
            if call.options.serializer.take_if(|name| name == "pickle").is_some() {
                tracing::warn!("Rust writes no pickle, so {} is sent with the usual serializer", call.task);
            }
            call.options.root_id = parent.root_id.clone().or_else(|| Some(parent.id.clone()));
            call.options.parent_id = Some(parent.id.clone());
        }
        let id = call.options.task_id.take().unwrap_or_else(new_id);
        match self.kept {
            Some(calls) => lock(calls).push((id.clone(), call)),
            None => {
                let queue = call.options.queue.as_deref().unwrap_or(&call.task);
                self.deliver(Some(queue), || self.producer.send(id.clone(), call.clone())).await?;
            }
        }
        Ok(id)
    }

    /// Sends the members of a group, or those of a header with the body of their chord.
    async fn members(
        &self,
        members: Vec<Signature>,
        args: &[Value],
        body: Option<Value>,
        depth: usize,
    ) -> Result<Vec<String>, SendError> {
        let mut sends = members.into_iter().map(|mut member| {
            if let Some(body) = &body {
                fill(&mut member.options, "chord", body.clone());
            }
            self.nested(member, args, depth + 1)
        });
        // The first one connects and declares the queue, which all of them would do otherwise.
        let Some(first) = sends.next() else { return Ok(Vec::new()) };
        let mut ids = first.await?;
        let others: BoxFuture<'_, Result<Vec<String>, SendError>> =
            Box::pin(stream::iter(sends).buffered(IN_FLIGHT).try_concat());
        ids.extend(others.await?);
        Ok(ids)
    }

    /// Writes to a queue, or else to the store. A worker waits until that succeeds, and a client gets the error.
    async fn deliver<T, F>(&self, queue: Option<&str>, mut attempt: impl FnMut() -> F) -> Result<T, SendError>
    where
        F: Future<Output = Result<T, SendError>>,
    {
        let Some((parent, outbox)) = self.parent else { return attempt().await };
        let write = queue
            .map_or(Write::to_store("chord", parent), |queue| Write::to_queue(queue, "next task", parent));
        outbox.writes.insist(write, |_| attempt()).await
    }
}

/// Whether lists and maps are nested in more than this many levels.
fn is_deeper(value: &Value, levels: usize) -> bool {
    let inner = |value| levels.checked_sub(1).is_none_or(|levels| is_deeper(value, levels));
    match value {
        Value::List(items) => items.iter().any(inner),
        Value::Map(entries) => entries.iter().any(|(_, value)| inner(value)),
        _ => false,
    }
}
