//! Adds the outcome of a task to the history, if its event was missed and the broker's database has recorded it.

use crate::answers::recorded;
use crate::history::{Task, tasks};
use crate::monitor::Monitor;

/// A task, as the history and the broker's database know it. Only one that has ended enters the history, because nothing
/// would update another.
///
/// # Errors
/// When the history fails. Without the broker, the history alone answers.
pub(crate) async fn find(monitor: &Monitor, id: &str) -> rusqlite::Result<Option<Task>> {
    let read = || {
        let id = id.to_owned();
        monitor.history.read(move |db| tasks::by_id(db, &id))
    };
    let known = read().await?;
    if !known.as_ref().is_none_or(recorded::may_add_to) {
        return Ok(known);
    }
    let Ok(Some(record)) = recorded::read(&monitor.client, id).await else { return Ok(known) };
    let task = recorded::completed(known.clone(), id, Some(&record));
    if task == known || !recorded::has_ended(&record) || !Task::is_valid_id(id) {
        return Ok(task);
    }
    let key = id.to_owned();
    monitor
        .history
        .write(move |writer| writer.upsert(&key, |task| recorded::complete(task, &record)))
        .await?;
    Ok(read().await?.or(task))
}
