//! Corrects which tasks the history marks as kept, and adds those of which no event has arrived.
//!
//! Events mark most tasks. A queue can only be read from its start, so the larger the store is, the less often it is read.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_protocol::{Map, Value};
use celeriac_worker::failed::{FailedStore, FailedTask, Reader};
use celeriac_worker::wall::now;

use crate::absence::Absence;
use crate::error::Error;
use crate::history::{Attempt, State, Task, Writer, tasks};
use crate::monitor::Monitor;

/// After this long, the marks may be wrong although their number is right.
const MAX_AGE: Duration = Duration::from_secs(600);
/// How many messages may be read for each failure. This also bounds the marks of tasks that workers have deleted.
const PER_FAILURE: f64 = 10.0;
/// How many may be read a second on average: while the number of marks is right, while it is wrong, and while somebody
/// watches as well.
const RATE_IF_RIGHT: f64 = 0.1;
const RATE_IF_WRONG: f64 = 1.0;
const RATE_IF_WATCHED: f64 = 20.0;
/// How many marks stay while the store cannot be read. The limits of the history spare marked tasks.
const MAX_UNCHECKED: u32 = 10_000;
/// The most new tasks in one transaction.
const AT_ONCE: usize = 500;

pub(super) async fn follow(monitor: Arc<Monitor>) {
    let Ok(store) = monitor.client.producer().failed_store() else { return };
    let mut follower = Follower { store, absence: Absence::default(), last: None, has_differed: false };
    let mut backoff = Duration::ZERO;
    loop {
        let start = Instant::now();
        let error = follower.round(&monitor).await.err().filter(|_| monitor.live().disconnected.is_none());
        if let Some(error) = error {
            if backoff.is_zero() {
                tracing::warn!("Cannot read the kept failed tasks: {error}");
            }
            // Each attempt may download most of the store.
            backoff = (backoff * 2).clamp(Duration::from_secs(1), MAX_AGE);
            let _ = monitor.history.write(|writer| tasks::unmark_oldest(&writer.db, MAX_UNCHECKED)).await;
        } else {
            backoff = Duration::ZERO;
        }
        // Reading a large store takes at most a tenth of the time.
        tokio::time::sleep((start.elapsed() * 9).min(Duration::from_secs(60)) + backoff).await;
        monitor.pause(2, 30).await;
    }
}

struct Follower {
    store: FailedStore,
    absence: Absence,
    last: Option<Reading>,
    /// Whether the number of marks was wrong in the last round too. Once means only that an event is on its way.
    has_differed: bool,
}

struct Reading {
    at: Instant,
    /// The monitor's number of failures at that time.
    failures: u64,
    /// Messages of tasks that are kept twice.
    duplicates: u64,
}

impl Follower {
    async fn round(&mut self, monitor: &Monitor) -> Result<(), Error> {
        let marked = monitor.history.read(tasks::all_kept).await?;
        if marked == 0 && self.absence.lasts(now()) {
            return Ok(());
        }
        let failures = monitor.live().failures;
        let count = self.store.count().await?;
        self.absence.note(count.is_none() && self.store.quirks().logs_missing_queues, now());
        let count = count.unwrap_or(0);
        let allowed = match &self.last {
            _ if count == 0 && marked == 0 => return Ok(()),
            None => u64::MAX,
            Some(last) => {
                let (differs, age) = (count != marked + last.duplicates, last.at.elapsed());
                let is_wrong = std::mem::replace(&mut self.has_differed, differs) && differs;
                if !differs && failures == last.failures && age < MAX_AGE {
                    return Ok(());
                }
                let rate = match (is_wrong, monitor.is_watched()) {
                    (false, _) => RATE_IF_RIGHT,
                    (true, false) => RATE_IF_WRONG,
                    (true, true) => RATE_IF_WATCHED,
                };
                ((failures - last.failures) as f64 * PER_FAILURE + age.as_secs_f64() * rate) as u64
            }
        };
        if count > allowed {
            return Ok(());
        }
        let marked = HashSet::from_iter(monitor.history.read(tasks::kept).await?);
        let mut reader = self.store.read().await?;
        // The count has lacked the tasks that another reader held.
        let compared =
            if reader.left() > allowed { None } else { Some(compare(monitor, &mut reader, marked).await) };
        reader.close().await;
        if let Some(duplicates) = compared.transpose()? {
            self.last = Some(Reading { at: Instant::now(), failures, duplicates });
        }
        Ok(())
    }
}

/// Makes the marks agree with the store. Returns the number of duplicates.
async fn compare(monitor: &Monitor, reader: &mut Reader, mut gone: HashSet<String>) -> Result<u64, Error> {
    let (mut seen, mut new, mut duplicates) = (HashSet::new(), Vec::new(), 0);
    while let Some(mut failed) = reader.next().await? {
        let id = &failed.message.headers.id;
        if !seen.insert(id.clone()) {
            duplicates += 1;
        } else if !gone.remove(id) {
            failed.message.body.data = Default::default();
            new.push(failed);
        }
        if new.len() == AT_ONCE {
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
