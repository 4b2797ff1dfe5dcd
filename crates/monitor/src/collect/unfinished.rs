//! Finds out how tasks have ended whose last event is missing, so that none stays started for ever.
//!
//! Each unfinished task in the history has a time for its next check, `check_at`. A round takes the tasks whose check
//! is due, and asks their workers and then the result store:
//!
//! | the store | the worker | the task |
//! |---|---|---|
//! | has a final state | | ends in that state |
//! | has none | answers that it lacks the task | becomes unknown, or replaced |
//! | has none | holds it, or does not answer | is checked again later |

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_worker::wall::now;
use tokio::time::{sleep, timeout};

use super::missed;
use crate::answers::recorded;
use crate::app::StoredResult;
use crate::error::Error;
use crate::history::{State, Task, tasks};
use crate::monitor::Monitor;

/// The most tasks in one round.
const AT_ONCE: u32 = 200;
const PAUSE: Duration = Duration::from_secs(3);

/// What a round has learnt about a task.
struct Finding {
    /// The task as the round has read it.
    seen: Task,
    /// Whether its worker has it. `None` if the worker cannot tell.
    is_held: Option<bool>,
    stored: Option<StoredResult>,
    /// Whether the result store has failed to answer.
    asks_again: bool,
}

pub(super) async fn follow(monitor: Arc<Monitor>) {
    loop {
        sleep(PAUSE).await;
        // While the monitor is behind with its events, the missing one may still come.
        if now() - monitor.live().caught_up < PAUSE.as_secs_f64()
            && let Err(error) = check(&monitor).await
        {
            tracing::debug!("unfinished tasks are not checked: {error}");
        }
    }
}

async fn check(monitor: &Monitor) -> Result<(), Error> {
    let mut due = monitor.history.read(|db| tasks::due(db, now(), AT_ONCE)).await?;
    // A large cluster has a rate limit for questions to workers. So the tasks that need only the result store go first.
    let needs_no_worker = |task: &Task| !matches!(task.state(), State::Received | State::Started);
    if monitor.live().cluster.is_large() && due.iter().any(needs_no_worker) {
        due.retain(needs_no_worker);
    }
    // Workers are asked first: one that ends a task meanwhile has stored its result.
    let held = held(monitor, &due).await?;
    let (mut findings, mut has_results) = (Vec::new(), monitor.client.app.has_results());
    let mut has_records = true;
    for task in due {
        let is_held = task.worker().and_then(|worker| held.get(worker)).map(|ids| ids.contains(&task.id));
        // A task that its worker runs has no result yet. One that waits there may be stored as revoked.
        let (mut stored, needs_result) = (None, is_held != Some(true) || task.state() == State::Received);
        // The broker's database needs no app, and has more details.
        if has_records && needs_result {
            let found = recorded::read(&monitor.client, &task.id).await;
            has_records = found.is_ok();
            if let Ok(Some(record)) = found
                && recorded::has_ended(&record)
                && is_held != Some(true)
                && missed::find(monitor, &task.id).await?.is_some_and(|task| task.state().is_final())
            {
                continue;
            }
        }
        if has_results && needs_result {
            stored = timeout(PAUSE, monitor.client.app.result(&task.id)).await.ok().and_then(Result::ok);
            // A store that fails is not asked for each task.
            has_results = stored.is_some();
        }
        let asks_again = needs_result && stored.is_none() && monitor.client.app.has_results();
        // A chain's failure is stored for its later tasks too. If a worker holds such a task, a retry has reached it,
        // and the stored failure is outdated.
        stored.take_if(|stored| is_held == Some(true) && stored.state == State::Failed.in_celery());
        findings.push(Finding { seen: task, is_held, stored, asks_again });
    }
    let update = move |writer: &mut crate::history::Writer| {
        findings.iter().try_for_each(|finding| writer.update(&finding.seen.id, |task| settle(task, finding)))
    };
    Ok(monitor.history.write(update).await?)
}

/// The ids that each worker has of these tasks. A worker that cannot tell is left out.
async fn held(monitor: &Monitor, due: &[Task]) -> Result<HashMap<String, BTreeSet<String>>, Error> {
    let (mut workers, mut ids) = (BTreeSet::new(), Vec::new());
    for task in due.iter().filter(|task| matches!(task.state(), State::Received | State::Started)) {
        let name = task.worker().unwrap_or_default();
        if monitor.live().cluster.workers.get(name).is_some_and(|worker| worker.is_online()) {
            workers.insert(name.to_owned());
            ids.push(Value::from(task.id.as_str()));
        }
    }
    if workers.is_empty() {
        return Ok(HashMap::new());
    }
    monitor.turn(/* questions */ 1, workers.len()).await; // waits for the rate limit of questions
    let replies =
        monitor.ask(&Vec::from_iter(workers), "query_task", Map::from_iter([("ids", ids.into())])).await?;
    let mut held = HashMap::new();
    for reply in replies {
        let Some(tasks) = reply.value.as_map().filter(|tasks| tasks.get("error").is_none()) else { continue };
        let mut ids: BTreeSet<_> = tasks.iter().map(|(id, _)| id.to_owned()).collect();
        // Celery's workers do not list tasks that wait for a rate limit or an ETA, so all received ones count as held.
        if !monitor.live().cluster.workers.get(&reply.node).is_some_and(|worker| worker.is_celeriac()) {
            ids.extend(due.iter().filter(|task| task.state() == State::Received).map(|task| task.id.clone()));
        }
        held.insert(reply.node, ids);
    }
    Ok(held)
}

/// Applies the table at the top to one task, and plans its next check. Older tasks are checked less often.
fn settle(task: &mut Task, Finding { seen, is_held, stored, asks_again }: &Finding) {
    if task.attempts != seen.attempts {
        return; // an event has arrived meanwhile
    }
    if let Some(stored) = stored
        && let Some(state) = State::from_name(&stored.state).filter(|state| state.is_final())
        && !task.state().is_final()
    {
        task.end(state, &stored.repr, stored.traceback.as_deref());
        task.is_from_store = true;
    } else if *is_held == Some(false) {
        let worker = task.worker().unwrap_or_default().to_owned();
        // All of this worker's open attempts become unknown, whenever they began.
        task.abandon(&worker, f64::MAX, /* has_died */ false, /* complete_since */ f64::MAX);
        // `replace` sends a task with the same id, and then ends without an event and without a result.
        let has_replaced =
            seen.state() == State::Started && seen.replaced_at > seen.last(|attempt| attempt.started);
        if has_replaced
            && !asks_again
            && let Some(last) = task.attempts.last_mut().filter(|last| last.state == State::Unknown)
        {
            last.note_replaced();
        }
    }
    let is_open = *asks_again || matches!(task.state(), State::Received | State::Started);
    task.check_at = is_open.then(|| now() + (now() - task.at).clamp(10.0, 600.0));
}
