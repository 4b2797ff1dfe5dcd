//! Sends failed tasks again, each under a new id.
//!
//! The best source is a task's *kept* message, the copy that a worker leaves in the broker at a failure. Without that,
//! the arguments come from the result store. Events are no source, because they have only shortened reprs.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_worker::failed::{Reader, Rows};
use uuid::Uuid;

use super::scope::{FOREIGN, Scope};
use crate::app::Resend;
use crate::collect::missed;
use crate::error::Error;
use crate::failed::Resumptions;
use crate::history::{State, Task, Unkept, tasks};
use crate::monitor::Monitor;
use crate::text::counted;

/// Why a task cannot be retried.
const NO_SOURCE: &str = "its exact arguments are not stored, and events hold only a shortened form";
const GONE: &str =
    "its kept message no longer exists: it was retried or deleted, has expired, or was refused by the broker";
const CHANGED: &str = "the arguments in its result differ from those that it was sent with";

/// How long the broker may take to confirm a task. Meanwhile nobody else can read or delete kept tasks.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// By the id of each task of one retry: whether it was sent, or why not. `None` until that is tried.
type Outcomes = BTreeMap<String, Option<Result<(), String>>>;

/// Whether a task has failed, and no operator has retried it yet.
pub(crate) fn is_candidate(task: &Task) -> bool {
    task.state() == State::Failed && task.retried_as.is_none()
}

/// Adds why the task's message is not kept.
fn and_not_kept(reason: &str, task: &Task) -> String {
    let cause = match task.unkept {
        Some(Unkept::Celery) => "It has run on a worker of Celery, and only celeriac's workers keep messages",
        Some(Unkept::Large) => "Its message is not kept, because it is larger than celeriac_failed_max_size",
        Some(Unkept::Off) => "Set celeriac_keep_failed on its worker to make future failures retryable",
        None => "No event says that its worker keeps its message",
    };
    format!("{reason}. {cause}")
}

/// The queue to which a task can be sent with the arguments in its result, or why it cannot.
pub(crate) async fn queue_by_result(
    monitor: &Monitor,
    task: &Task,
    timeout: Duration,
) -> Result<String, String> {
    if task.was_kept {
        return Err(GONE.to_owned());
    }
    if !monitor.client.app.has_results() {
        return Err(and_not_kept(NO_SOURCE, task));
    }
    let stored = tokio::time::timeout(timeout, monitor.client.app.result(&task.id)).await;
    let stored = stored.unwrap_or_else(|_| Err("no answer in time".to_owned()));
    let stored = stored.map_err(|reason| format!("its result cannot be read: {reason}"))?;
    // Celery stores the arguments as the task has left them, by another serializer.
    let mut pairs = [&task.args, &task.kwargs]
        .into_iter()
        .zip(stored.arguments.ok_or_else(|| and_not_kept(NO_SOURCE, task))?);
    if !pairs.all(|(sent, stored)| sent.as_ref().is_none_or(|sent| look_alike(sent, &stored))) {
        return Err(and_not_kept(CHANGED, task));
    }
    // A routing key that names a known queue is better evidence than a queue that was inferred from the task's worker.
    let by_key = stored.routing_key.filter(|key| monitor.live().queues.0.contains_key(key));
    let queue =
        if task.is_queue_inferred { by_key.or(task.queue.clone()) } else { task.queue.clone().or(by_key) };
    queue.ok_or_else(|| {
        "its queue is unknown. Set task_send_sent_event to record the queues of future tasks".to_owned()
    })
}

/// Whether the repr in an event and the repr in the result store show the same arguments. Tuples count as lists.
fn look_alike(sent: &str, stored: &str) -> bool {
    // Celery shortens reprs to about 1,024 characters, so only the beginning of a long one is compared.
    let length = if sent.len() < 900 { usize::MAX } else { 250 };
    // Celery's repr escapes less than Python's.
    let essence = |text: &str| {
        let text = text.replace('\n', "n").replace('\r', "r").replace('\t', "t").replace('"', "'");
        text.chars().filter(|character| !"()[], \\".contains(*character)).take(length).collect::<String>()
    };
    essence(sent) == essence(stored)
}

/// Retries the tasks with these sequence numbers in the history, and returns a sentence for the operator.
pub(super) async fn retry(monitor: &Monitor, seqs: Vec<i64>) -> Result<String, Error> {
    // Otherwise two operators could send one task twice.
    let _alone = monitor.retrying.lock().await;
    let mut outcomes = Outcomes::new();
    for seqs in seqs.chunks(500).map(<[i64]>::to_vec) {
        let tasks = monitor.history.read(move |db| tasks::by_seq(db, &seqs)).await?;
        outcomes.extend(tasks.into_iter().filter(is_candidate).map(|task| (task.id, None)));
    }
    let stopped = send_all(monitor, &mut outcomes).await.err().map(|error| error.to_string());
    let sent = outcomes.values().filter(|outcome| **outcome == Some(Ok(()))).count();
    let (done, rest) = (counted(sent as u64, "task"), counted((seqs.len() - sent) as u64, "task"));
    match stopped.or_else(|| outcomes.into_values().flatten().find_map(Result::err)) {
        None if sent == seqs.len() => Ok(format!("Sent {done} again.")),
        None => Ok(format!("Sent {done} again. Skipped {rest} that someone else has already retried.")),
        Some(reason) => {
            Err(Error::Refused(format!("sent {done} again, but could not send {rest}. One reason: {reason}")))
        }
    }
}

/// Sends the tasks whose messages are kept, and then the others by the arguments in their results.
async fn send_all(monitor: &Monitor, outcomes: &mut Outcomes) -> Result<(), Error> {
    let scope = Scope::of(monitor); // tells the monitor's own deployment from others on the broker
    if let Ok(store) = monitor.client.producer().failed_store() {
        let ids = Vec::from_iter(outcomes.keys().cloned());
        match store.read_with(Rows::Of(&ids)).await {
            Ok(mut reader) => {
                let sent = send_kept(monitor, &scope, &mut reader, outcomes).await;
                reader.close().await;
                sent?;
            }
            // Workers cannot keep messages with this broker or login either, so the results are the only source.
            Err(
                celeriac_broker::Error::AccessRefused { .. } | celeriac_broker::Error::Unsupported { .. },
            ) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let mut resumptions = Resumptions::new(&monitor.client);
    for (id, outcome) in outcomes.iter_mut().filter(|(_, outcome)| outcome.is_none()) {
        // The history may not know yet that somebody has retried it in SQL.
        let Some(task) = missed::find(monitor, id).await?.filter(is_candidate) else { continue };
        let new_id = Uuid::new_v4().to_string();
        let sent = async {
            let queue = &queue_by_result(monitor, &task, Duration::from_secs(10)).await?;
            if !scope.owns(task.app.as_deref(), queue) {
                return Err(format!("it {FOREIGN}"));
            }
            let root_id = task.root_id.as_deref().unwrap_or(id);
            let (app, name) = (&monitor.client.app, task.name.as_deref().unwrap_or_default());
            // A resumable task is sent only if its checkpoints exist, because it would otherwise repeat its work.
            let was_handed_over = task.attempts.iter().any(|attempt| attempt.label() == "handed over");
            if was_handed_over || app.is_resumable(name).await {
                resumptions
                    .find(id)
                    .await
                    .map_err(|reason| format!("{reason}. If it should, call it anew"))?;
            }
            let reprs = task.args.as_deref().zip(task.kwargs.as_deref());
            app.resend(Resend { id, new_id: &new_id, root_id, queue, reprs }).await
        };
        if outcome.insert(sent.await).is_ok() {
            note_sent(monitor, id, new_id).await?;
        }
    }
    Ok(())
}

/// Reads all kept messages, sends those whose ids are in `outcomes` again, and fills in their outcomes.
///
/// A message is deleted only after the broker has confirmed its copy. A kill in between leaves both.
async fn send_kept(
    monitor: &Monitor,
    scope: &Scope,
    reader: &mut Reader,
    outcomes: &mut Outcomes,
) -> Result<(), Error> {
    let mut resumptions = Resumptions::new(&monitor.client);
    while let Some(failed) = reader.next().await? {
        let id = &failed.message.headers.id;
        match outcomes.get_mut(id) {
            // Another deployment may use the same id.
            _ if !scope.owns(failed.app.as_deref(), &failed.queue) => {}
            // This task was just sent, so the message is a second copy: a task that was delivered twice is kept twice.
            Some(Some(Ok(()))) => reader.delete().await?,
            Some(outcome @ None) => {
                if let Some(reason) = resumptions.obstacle(&failed).await {
                    *outcome = Some(Err(format!(
                        "{reason}. To allow that, run `celeriac failed retry --start-over` with the id {id:?}"
                    )));
                    continue;
                }
                let new_id = Uuid::new_v4().to_string();
                let sending = monitor.client.producer().retry_failed(reader, &failed, &new_id);
                let sent = match tokio::time::timeout(CONFIRM_TIMEOUT, sending).await {
                    Err(_) => {
                        return Err(Error::Refused(format!(
                            "the broker has not confirmed task {id:?} in {CONFIRM_TIMEOUT:?}. It stays kept, and may still run as {new_id}"
                        )));
                    }
                    Ok(Err(celeriac::SendError::Broker(error))) if error.is_recoverable() => {
                        return Err(error.into());
                    }
                    Ok(Ok(false)) => {
                        reader.delete().await?;
                        outcomes.remove(id); // it counts as retried by someone else
                        continue;
                    }
                    Ok(sent) => sent.map(drop).map_err(|error| error.to_string()),
                };
                if outcome.insert(sent).is_ok() {
                    let deleted = reader.delete().await;
                    note_sent(monitor, id, new_id).await?;
                    deleted?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

async fn note_sent(monitor: &Monitor, id: &str, new_id: String) -> Result<(), Error> {
    tracing::info!("Task {id:?} was sent again as {new_id}");
    let id = id.to_owned();
    let note = move |task: &mut Task| (task.retried_as, task.is_kept) = (Some(new_id), false);
    Ok(monitor.history.write(move |writer| writer.update(&id, note)).await?)
}
