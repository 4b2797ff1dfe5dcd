//! What an operator can do. Each action returns a sentence about its outcome. A monitor with a *deployment*, an app and
//! its queues, may change only what belongs to that. `scope.rs` checks it.

pub(crate) mod queues;
pub(crate) mod retry;
pub(crate) mod scope;

use celeriac_beat::operations::{self, Operation};
use celeriac_protocol::{Map, Value};
use celeriac_worker::wall::now;

use crate::collect::schedule;
use crate::error::Error;
use crate::history::{State, Task, tasks};
use crate::limits::keys;
use crate::limits::removal::{Fate, Filter, Removal};
use crate::monitor::Monitor;
use crate::text::counted;

/// The most ids in one command.
const REVOKES_AT_ONCE: usize = 1000;

#[derive(Debug, Clone)]
pub(crate) enum Action {
    /// The numbers here and below are those of the tasks' rows in the history (`Task::seq`).
    Retry(Vec<i64>),
    Revoke {
        tasks: Vec<i64>,
        terminate: bool,
    },
    /// Revokes by its id a task that waits in the broker for its ETA, and may be missing from the history.
    RevokeCountdown(String),
    Dismiss(Vec<i64>),
    Pause(String),
    Resume(String),
    Purge(String),
    /// Releases a unique key of the limit store, so that the next call with that key runs.
    FreeKey(String),
    /// Revokes the tasks that wait for a key in the limit store.
    CancelKey(String),
    Grow(String),
    Shrink(String),
    Shutdown(String),
    EnableEvents,
    /// Pauses, resumes or runs the periodic task with this id.
    Schedule(Operation, String),
}

impl Action {
    /// Its line in the log.
    pub(crate) fn describe(&self) -> String {
        match self {
            Action::Retry(tasks) => format!("retry {}", counted(tasks.len() as u64, "task")),
            Action::Revoke { tasks, terminate } => {
                let verb = if *terminate { "terminate" } else { "revoke" };
                format!("{verb} {}", counted(tasks.len() as u64, "task"))
            }
            Action::RevokeCountdown(id) => format!("revoke the task {id:?}"),
            Action::Dismiss(tasks) => format!("dismiss {}", counted(tasks.len() as u64, "failure")),
            Action::Pause(queue) => format!("pause the queue {queue:?}"),
            Action::Resume(queue) => format!("resume the queue {queue:?}"),
            Action::Purge(queue) => format!("purge the queue {queue:?}"),
            Action::FreeKey(key) => format!("free the key {key:?}"),
            Action::CancelKey(key) => format!("cancel the tasks of the key {key:?}"),
            Action::Grow(worker) => format!("grow the pool of {worker:?}"),
            Action::Shrink(worker) => format!("shrink the pool of {worker:?}"),
            Action::Shutdown(worker) => format!("shut down {worker:?}"),
            Action::EnableEvents => "enable events".to_owned(),
            Action::Schedule(operation, id) => {
                format!("{} the entry {id:?}", format!("{operation:?}").to_lowercase())
            }
        }
    }

    pub(crate) async fn run(self, monitor: &Monitor) -> Result<String, Error> {
        match self {
            Action::Retry(tasks) => retry::retry(monitor, tasks).await,
            Action::Revoke { tasks, terminate } => revoke(monitor, &tasks, terminate).await,
            Action::RevokeCountdown(id) => {
                monitor.client.control().revoke([&id]).await?;
                Ok(format!("Revoked {id}. It waits in its queue until a worker discards it."))
            }
            Action::Dismiss(seqs) => {
                let count = monitor.history.write(move |writer| tasks::dismiss(&writer.db, &seqs)).await?;
                Ok(format!("Dismissed {}.", counted(count as u64, "failure")))
            }
            Action::Pause(queue) => queues::pause(monitor, &queue).await,
            Action::Resume(queue) => queues::resume(monitor, &queue).await,
            Action::Purge(queue) => queues::purge(monitor, &queue).await,
            Action::FreeKey(key) => keys::free(&monitor.client, limit_store(monitor)?, &key).await,
            Action::CancelKey(key) => {
                let filter = Filter { key: Some(key), ..Filter::default() };
                let mut removal = Removal::new(&monitor.client, limit_store(monitor)?, &filter, Fate::Cancel);
                removal.run(/* is_stopping */ || false).await?;
                Ok(removal.report().join(" "))
            }
            Action::Grow(worker) => resize(monitor, worker, "pool_grow", "grows").await,
            Action::Shrink(worker) => resize(monitor, worker, "pool_shrink", "shrinks").await,
            Action::Shutdown(worker) => {
                shut_down(monitor, &worker).await?;
                Ok(format!("{worker} will shut down when its tasks have finished."))
            }
            Action::EnableEvents => enable_events(monitor).await,
            Action::Schedule(operation, id) => change_entry(monitor, operation, id).await,
        }
    }
}

async fn enable_events(monitor: &Monitor) -> Result<String, Error> {
    let online: Vec<_> = monitor.live().cluster.online().map(|(name, _)| name.clone()).collect();
    let own = scope::own_workers(monitor, online).await?;
    // A command without destinations would reach the workers of other apps too.
    if own.is_empty() && monitor.client.deployment.is_some() {
        return Err(Error::Refused("no worker of this app is online".to_owned()));
    }
    let replies = monitor.ask(&own, "enable_events", Map::new()).await?;
    for reply in &replies {
        if let Some(worker) = monitor.live().cluster.workers.get_mut(&reply.node) {
            worker.expect_task_events();
        }
    }
    let workers = counted(replies.len() as u64, "worker");
    Ok(format!("Events are enabled on {workers}. Start workers with -E to keep them after a restart."))
}

fn limit_store(monitor: &Monitor) -> Result<&celeriac_limits::Store, Error> {
    monitor.client.limits.as_ref().ok_or_else(|| Error::Refused("there is no limit store".to_owned()))
}

/// Sends a command to one worker, and returns the text `ok` of its reply. [`Error::Refused`] has the worker's reason.
pub(crate) async fn command(
    monitor: &Monitor,
    worker: &str,
    command: &str,
    arguments: Map,
) -> Result<String, Error> {
    scope::check_worker(monitor, worker).await?;
    let replies = monitor.ask(&[worker.to_owned()], command, arguments).await?;
    let text = |name| replies.first()?.value.as_map()?.get(name)?.as_str().map(str::to_owned);
    text("ok").ok_or_else(|| {
        Error::Refused(text("error").unwrap_or_else(|| "the worker did not answer".to_owned()))
    })
}

pub(crate) async fn shut_down(monitor: &Monitor, worker: &str) -> Result<(), Error> {
    scope::check_worker(monitor, worker).await?;
    monitor.client.control().destination([worker]).broadcast("shutdown", Map::new()).await?;
    Ok(())
}

async fn resize(monitor: &Monitor, worker: String, method: &str, verb: &str) -> Result<String, Error> {
    command(monitor, &worker, method, Map::from_iter([("n", Value::from(1))])).await?;
    monitor.inspect(std::slice::from_ref(&worker), "stats").await?; // so that pages show the new size
    Ok(format!("The pool of {worker} {verb} by one."))
}

async fn revoke(monitor: &Monitor, seqs: &[i64], terminate: bool) -> Result<String, Error> {
    let mut count = 0;
    for seqs in seqs.chunks(REVOKES_AT_ONCE).map(<[i64]>::to_vec) {
        let tasks = monitor.history.read(move |db| tasks::by_seq(db, &seqs)).await?;
        let received =
            tasks.iter().filter(|task| task.state() == State::Received).map(|task| task.id.clone());
        let received: Vec<_> = received.collect();
        // Celery 5.6 would overwrite the result of a task that has ended meanwhile.
        let ids: Vec<_> = tasks
            .into_iter()
            .filter(|task| !task.state().is_final())
            .map(|task| Value::from(task.id))
            .collect();
        count += ids.len() as u64;
        if !ids.is_empty() {
            let arguments =
                [("task_id", ids.into()), ("terminate", terminate.into()), ("signal", "SIGTERM".into())];
            monitor.client.control().broadcast("revoke", Map::from_iter(arguments)).await?;
        }
        // A worker sends `task-revoked` for a task with an ETA only at that time, but stores the state at once. So the
        // monitor looks into the result store in 2 s (`collect/unfinished.rs`).
        let check_soon = |task: &mut Task| task.check_at = Some(now() + 2.0);
        monitor
            .history
            .write(move |writer| received.iter().try_for_each(|id| writer.update(id, check_soon)))
            .await?;
    }
    Ok(format!(
        "Revoked {}. A waiting task keeps its state until a worker discards it.",
        counted(count, "task")
    ))
}

async fn change_entry(monitor: &Monitor, operation: Operation, id: String) -> Result<String, Error> {
    let gone = || Error::Refused("the entry is no longer in the schedule".to_owned());
    let entry =
        monitor.live().schedule.entries.iter().find(|entry| entry.id == id).cloned().ok_or_else(gone)?;
    if !scope::Scope::of(monitor).owns_entry(entry.queue()) {
        return Err(Error::Refused(format!("the entry's queue {}", scope::FOREIGN)));
    }
    if operation == Operation::Run && !entry.is_served {
        return Err(Error::Refused("no scheduler is running; start beat or worker -B".to_owned()));
    }
    let name = entry.record.name.clone();
    let apply = |connection: std::sync::Arc<dyn celeriac_broker::Connection>| async move {
        operations::apply(&*connection, &entry.app, &[&entry.id], operation).await
    };
    schedule::with_ledgers(monitor, apply).await?.first().ok_or_else(gone)?;
    schedule::refresh(monitor).await;
    Ok(match operation {
        Operation::Pause => format!("Paused {name}."),
        Operation::Resume => format!("Resumed {name}."),
        Operation::Run => format!("{name} runs now."),
    })
}
