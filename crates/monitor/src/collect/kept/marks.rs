//! Corrects the history's *marks*, its notes of which failed tasks the broker keeps, by reading all kept messages.

use std::collections::HashSet;

use celeriac_protocol::{Map, Value};
use celeriac_worker::failed::{FailedTask, Reader};

use crate::error::Error;
use crate::history::{Attempt, State, Task, Writer};
use crate::monitor::Monitor;

/// The most new tasks in one transaction.
const BATCH: usize = 500;

/// Marks each task that the reader returns, and unmarks the other ids in `marked`. Returns the number of messages that
/// are further copies of a task.
pub(super) async fn correct(
    monitor: &Monitor,
    reader: &mut Reader,
    marked: HashSet<String>,
) -> Result<u64, Error> {
    let mut gone = marked;
    let (mut seen, mut new, mut duplicates) = (HashSet::new(), Vec::new(), 0);
    while let Some(mut failed) = reader.next().await? {
        let id = &failed.message.headers.id;
        if !seen.insert(id.clone()) {
            duplicates += 1;
        } else if !gone.remove(id) {
            // The history needs only the headers, so the batch does not hold the bodies.
            failed.message.body.data = Default::default();
            new.push(failed);
        }
        if new.len() == BATCH {
            update(monitor, std::mem::take(&mut new), HashSet::new()).await?;
        }
    }
    update(monitor, new, gone).await.map(|()| duplicates)
}

async fn update(monitor: &Monitor, new: Vec<FailedTask>, gone: HashSet<String>) -> Result<(), Error> {
    let update = move |writer: &mut Writer| {
        gone.iter().try_for_each(|id| writer.update(id, |task| task.is_kept = false))?;
        new.iter().try_for_each(|failed| writer.upsert(&failed.message.headers.id, |task| add(task, failed)))
    };
    Ok(monitor.history.write(update).await?)
}

/// Marks a task, and records its failure unless the history has that or something later.
fn add(task: &mut Task, failed: &FailedTask) {
    let headers = &failed.message.headers;
    (task.is_kept, task.was_kept) = (true, true);
    task.describe(&Map::from_iter([
        ("name", Value::from(headers.name())),
        ("queue", failed.queue.as_str().into()),
        ("app", failed.app.as_deref().into()),
        ("args", headers.argsrepr.as_deref().into()),
        ("kwargs", headers.kwargsrepr.as_deref().into()),
        ("root_id", headers.root_id.as_deref().into()),
        ("parent_id", headers.parent_id.as_deref().into()),
    ]));
    // `task.at` is the time of the task's last event, and `failed.failed` that of the failure.
    if task.state() == State::Failed || task.at > failed.failed {
        return;
    }
    task.at = failed.failed;
    // The failure ends this worker's open attempt to run the task, or else a new one.
    if task.attempts.last().is_none_or(|attempt| attempt.worker != failed.worker || attempt.ended.is_some()) {
        task.attempts.push(Attempt {
            worker: failed.worker.clone(),
            retries: headers.retries,
            ended_by: Some(failed.failed),
            ..Attempt::default()
        });
    }
    task.end(State::Failed, &failed.exception, Some(&failed.traceback));
    task.check_at = None; // the end is known, so the monitor need not look for it
}
