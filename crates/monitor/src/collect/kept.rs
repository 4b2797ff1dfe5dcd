//! Marks the tasks whose messages the broker keeps, and adds those that have failed while no monitor ran.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_protocol::{Map, Value};
use celeriac_worker::failed::{FailedStore, FailedTask, Reader};

use crate::error::Error;
use crate::history::{Attempt, State, Task, Writer, tasks};
use crate::monitor::Monitor;

/// The store is read again after this long, even if nothing seems to have changed.
const MAX_AGE: Duration = Duration::from_secs(600);
/// The most new tasks that one reading adds.
const AT_ONCE: usize = 2500;

pub(super) async fn follow(monitor: Arc<Monitor>) {
    let Ok(store) = monitor.client.producer().failed_store() else { return };
    let (mut known, mut last_read, mut has_failed) = (None, Instant::now(), false);
    loop {
        let (start, failures) = (Instant::now(), monitor.live().failures);
        let round = async {
            let count = store.count().await?;
            // A full store has the same count after a failure.
            let current = Some((count, if count > 0 { failures } else { 0 }));
            if current != known || last_read.elapsed() > MAX_AGE {
                read(&monitor, &store, count).await?;
                (known, last_read) = (current, Instant::now());
            }
            Ok::<_, Error>(())
        };
        let error = round.await.err().filter(|_| monitor.live().disconnected.is_none());
        if let Some(error) = error.as_ref().filter(|_| !has_failed) {
            tracing::warn!("Cannot read the kept failed tasks: {error}");
        }
        has_failed = error.is_some();
        // Reading a large store takes at most a tenth of the time.
        tokio::time::sleep((start.elapsed() * 9).min(Duration::from_secs(60))).await;
        monitor.pause(2, 30).await;
    }
}

async fn read(monitor: &Monitor, store: &FailedStore, count: u64) -> Result<(), Error> {
    loop {
        let (mut gone, mut new) = (HashSet::from_iter(monitor.history.read(tasks::kept).await?), Vec::new());
        // The count is also 0 while somebody else reads.
        if count > 0 || !gone.is_empty() {
            let mut reader = store.read().await?;
            let compared = compare(&mut reader, &mut gone, &mut new).await;
            reader.close().await;
            compared?;
        }
        let is_complete = new.len() < AT_ONCE;
        let update = move |writer: &mut Writer| {
            gone.iter().try_for_each(|id| writer.update(id, |task| task.is_kept = false))?;
            new.iter()
                .try_for_each(|failed| writer.upsert(&failed.message.headers.id, |task| add(task, failed)))
        };
        monitor.history.write(update).await?;
        if is_complete {
            return Ok(());
        }
    }
}

/// Takes the tasks that are still kept out of `gone`, and collects new ones. It waits for nothing but the broker, whose
/// messages would pile up in memory meanwhile.
async fn compare(
    reader: &mut Reader,
    gone: &mut HashSet<String>,
    new: &mut Vec<FailedTask>,
) -> Result<(), Error> {
    let mut seen = HashSet::new();
    while let Some(mut failed) = reader.next().await? {
        let id = &failed.message.headers.id;
        if seen.insert(id.clone()) && !gone.remove(id) && new.len() < AT_ONCE {
            failed.message.body.data = Default::default();
            new.push(failed);
        }
    }
    Ok(())
}

fn add(task: &mut Task, failed: &FailedTask) {
    let headers = &failed.message.headers;
    (task.is_kept, task.was_kept) = (true, true);
    task.describe(&Map::from_iter([
        ("name", Value::from(headers.name())),
        ("queue", failed.queue.as_str().into()),
        ("args", headers.argsrepr.as_deref().into()),
        ("kwargs", headers.kwargsrepr.as_deref().into()),
        ("root_id", headers.root_id.as_deref().into()),
        ("parent_id", headers.parent_id.as_deref().into()),
    ]));
    if task.state() == State::Failed || task.at > failed.failed {
        return;
    }
    task.at = failed.failed;
    if task.attempts.last().is_none_or(|attempt| attempt.worker != failed.worker || attempt.ended.is_some()) {
        task.attempts.push(Attempt {
            worker: failed.worker.clone(),
            retries: headers.retries,
            ended_by: Some(failed.failed),
            ..Attempt::default()
        });
    }
    task.end(State::Failed, &failed.exception, Some(&failed.traceback));
    task.check_at = None;
}
