//! `celery.chord_unlock` (`celery/app/builtins.py`). Where the result store cannot count the parts of a chord, this
//! task polls their results until it can call the body. It goes to the body's queue, so Rust workers must have it too.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Signature, Value};
use celeriac_results::{ChordHeader, Error, Saved};

use super::chord::{Chord, Chords, Ended};
use super::signatures::UNLOCK;
use crate::task::{ArgumentError, NativeTask, RetryOptions, Run, Task, TaskError, TaskOptions};

/// The default of `result_chord_retry_interval`.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Unlock(pub(crate) Arc<Chords>);

impl NativeTask for Unlock {
    fn name(&self) -> &str {
        UNLOCK
    }

    fn options(&self) -> TaskOptions {
        TaskOptions {
            // If this task is lost, its chord never ends. If it runs twice, the store lets only one run call the body.
            acks_late: Some(true),
            ignore_result: Some(true),
            max_retries: None,
            default_retry_delay: INTERVAL,
            ..TaskOptions::default()
        }
    }

    fn prepare(&self, task: &Task, args: Vec<Value>, mut kwargs: Map) -> Result<Run, ArgumentError> {
        let invalid =
            || ArgumentError::new("chord_unlock() needs the id of a group, a body and a list `result`");
        let (Ok([Value::String(group), body]), Some(Value::List(members))) =
            (<[Value; 2]>::try_from(args), kwargs.remove("result"))
        else {
            return Err(invalid());
        };
        let body = Signature::from_value(body).map_err(|_| invalid())?;
        let number = |name| kwargs.get(name).and_then(Value::as_f64);
        let retry = RetryOptions {
            countdown: number("interval").and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()),
            max_retries: number("max_retries").map(|limit| limit as u32),
            ..RetryOptions::default()
        };
        let (chords, task) = (Arc::clone(&self.0), task.clone());
        Ok(Run::Async(Box::pin(async move {
            let headers = &*task.request().headers;
            // This task may run twice (`again`), and it can still retry if the store fails (not `settled`).
            let ended = Ended {
                headers,
                reply_to: None,
                again: true,
                settled: false,
                stores_errors: true,
                uncommitted: None,
            };
            let is_done = match header(&chords, &group, members).await {
                Ok(Some(header)) => {
                    let unlocked = chords.unlock(Chord { ended, group: &group, body: &body }, &header);
                    // `in_slot` runs the writes while the task keeps its slot. `None` means that a shutdown has
                    // cancelled writes that were stuck. The message then returns to its queue.
                    let Some(is_done) = chords.outbox.in_slot(unlocked).await else {
                        return Err(TaskError::Reject { requeue: true, reason: "the worker ends".into() });
                    };
                    is_done
                }
                Ok(None) => false,
                Err(error) => {
                    tracing::warn!("Cannot read the results of the chord {group}: {error}");
                    false
                }
            };
            if is_done { Ok(Value::Null) } else { Err(task.retry_with(retry)) }
        })))
    }
}

/// The results of the header, or `None` while a part has not ended. Only a temporary error of the store is returned.
async fn header(chords: &Chords, group: &str, members: Vec<Value>) -> Result<Option<ChordHeader>, Error> {
    let is_flat = members.iter().all(|member| matches!(Saved::read(member), Some(Saved::Result(_))));
    let saved = Saved::group(group, members);
    let (ids, mut parts) = (Saved::ids(&saved), Vec::new());
    // The last part is the most likely to be missing.
    for id in ids.iter().rev() {
        match chords.store.fetch_part(id).await {
            Ok(part) if part.state.is_ready() => parts.push(part),
            Ok(_) => return Ok(None),
            Err(error) if error.is_recoverable() => return Err(error),
            // `chords.unlock` reads a missing part again, and then fails the chord with this error.
            Err(_) => {}
        }
    }
    parts.reverse();
    // The nested list of ids is needed to nest the results, and to find the parts that are missing here.
    let needs_structure = !is_flat || parts.len() < ids.len();
    Ok(Some(ChordHeader { parts, saved: needs_structure.then_some(saved) }))
}
