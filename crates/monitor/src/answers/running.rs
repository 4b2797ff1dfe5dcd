//! What a running task is doing: its process and stack, its progress and checkpoint, and whether it is overdue.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use celeriac::control::Control;
use celeriac_protocol::{Map, Value, from_value, repr};
use celeriac_worker::task::checkpoint_id;
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use crate::app::Client;
use crate::history::{Task, timing, unfinished};
use crate::text::cut;

/// A task is overdue after this many times the 95th percentile of its name, plus a margin in seconds.
const OVERDUE_FACTOR: f64 = 3.0;
const OVERDUE_MARGIN: f64 = 15.0;
/// A name with fewer runs has no usual duration, and its tasks get at least this many seconds.
const FEW_RUNS: u64 = 5;
const LIMIT_WITH_FEW_RUNS: f64 = 1800.0;
/// The most running tasks that are examined.
const EXAMINED: u32 = 500;

/// A worker's answer to `stacks`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Process {
    pub pid: Option<u32>,
    pub cpu_percent: Option<u32>,
    pub memory_bytes: Option<u64>,
    /// The outermost frame first.
    pub stack: Vec<String>,
    pub note: Option<String>,
}

impl Process {
    pub(crate) const OF_CELERY: &str = "Its worker is Celery's or an older celeriac, which shows no stacks.";

    /// Only a sentence about why nothing is known.
    pub(crate) fn unknown(note: &str) -> Self {
        Process { note: Some(note.to_owned()), ..Process::default() }
    }

    /// Asks for the process and the stack of a running task. `control` is addressed to its worker.
    pub(crate) async fn ask(control: Control, id: &str) -> Self {
        let replies =
            control.broadcast("stacks", Map::from_iter([("ids", Value::List(vec![id.into()]))])).await;
        let replies = match replies {
            Ok(replies) => replies,
            Err(error) => return Process::unknown(&format!("Cannot ask its worker: {error}")),
        };
        let Some(tasks) = replies.first().and_then(|reply| reply.value.as_map()) else {
            return Process::unknown("Its worker does not answer. Celery's workers are not asked.");
        };
        let found = match tasks.get(id).map(|task| from_value::<Process>(task.clone())) {
            Some(Ok(found)) => found,
            None if tasks.is_empty() => return Process::unknown("Its worker no longer runs it."),
            _ => return Process::unknown(Process::OF_CELERY),
        };
        let stack: Vec<_> = found.stack.iter().take(200).map(|frame| cut(frame, 1000)).collect();
        let of_rust = stack.is_empty().then(|| "A task in Rust has no stack to show.".to_owned());
        Process { stack, note: found.note.map(|note| cut(&note, 1000)).or(of_rust), ..found }
    }
}

/// A sentence about the worker that holds a task which has not started, and why it waits there.
pub(crate) async fn why_it_waits(control: Control, id: &str) -> Option<String> {
    let replies =
        control.broadcast("query_task", Map::from_iter([("ids", Value::List(vec![id.into()]))])).await;
    replies.ok()?.iter().find_map(|reply| {
        // The reply has `[stage, request]` for each id.
        let request = reply.value.as_map()?.get(id)?.as_list()?.get(1)?.as_map()?;
        let reason = request.get("celeriac")?.as_map()?.get("waits_for")?.as_str()?;
        Some(cut(&format!("It waits in {} for {reason}.", reply.node), 1000))
    })
}

/// What a task has said about itself, by `update_state` or an event.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Progress {
    pub state: Option<String>,
    /// The repr of its metadata.
    pub meta: String,
    pub percent: Option<f64>,
}

impl Progress {
    /// Reads what the task has stored by `update_state`. `None` if the store has only what Celery itself writes.
    pub(crate) async fn stored(client: &Client, id: &str) -> Option<Self> {
        let stored = if client.app.has_results() { client.app.result(id).await.ok()? } else { return None };
        let is_celerys = match (&*stored.state, stored.value.as_map()) {
            ("STARTED", meta) => {
                meta.is_none_or(|meta| meta.iter().all(|(key, _)| ["pid", "hostname"].contains(&key)))
            }
            (state, _) => ["PENDING", "RETRY", "SUCCESS", "FAILURE", "REVOKED"].contains(&state),
        };
        let meta = if stored.value.is_null() { String::new() } else { cut(&stored.repr, 4096) };
        let state = Some(cut(&stored.state, 100)).filter(|state| state != "None");
        (!is_celerys).then(|| Progress { state, meta, percent: percent(&stored.value) })
    }

    /// Reads the task's last custom event, which it has sent by `send_event`.
    pub(crate) fn of_event(task: &Task) -> Option<Self> {
        let fields = task.progress.as_ref()?;
        Some(Progress { state: None, meta: repr::value(fields), percent: percent(fields) })
    }
}

/// Where a resumable task would continue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The name of the step or the loop that has last finished something.
    pub step: Option<String>,
    /// The repr of a loop's last key.
    pub cursor: Option<String>,
    pub handovers: u32,
}

impl Checkpoint {
    pub(crate) async fn stored(client: &Client, id: &str) -> Option<Self> {
        if client.app.has_results() { Self::read(client, id).await.ok()? } else { None }
    }

    /// Reads the checkpoint record from the result store. Every version of its format has the fields of this struct.
    pub(crate) async fn read(client: &Client, id: &str) -> Result<Option<Self>, String> {
        let record = client.app.result(&checkpoint_id(id)).await?.value;
        let Ok(Checkpoint { step, cursor, handovers }) = from_value(record) else { return Ok(None) };
        let [step, cursor] = [step, cursor].map(|text| text.map(|text| cut(&text, 1000)));
        Ok(Some(Checkpoint { step, cursor, handovers }))
    }
}

/// Guesses a percentage from a task's progress data. It tries a field such as `percent`, then a part and a total, and
/// then a bare number, of which a float up to 1 is a fraction.
fn percent(meta: &Value) -> Option<f64> {
    let first = |names: &[&str]| names.iter().find_map(|name| meta.as_map()?.get(name)?.as_f64());
    let part = first(&["current", "done", "completed", "processed", "progress", "step", "count", "n"]);
    let share = part.zip(first(&["total", "max", "steps"]).filter(|total| *total > 0.0));
    let given = || match meta.as_map().and_then(|meta| meta.get("progress")).unwrap_or(meta) {
        Value::Float(share) if *share <= 1.0 => Some(share * 100.0),
        other => other.as_f64(),
    };
    let percent = share.map(|(part, total)| part / total * 100.0);
    first(&["percent", "percentage", "pct"])
        .or(percent)
        .or_else(given)
        .filter(|percent| (0.0..=100.0).contains(percent))
}

/// A task that runs far longer than those of its name.
pub(crate) struct Overdue {
    pub task: Task,
    pub seconds: f64,
    /// The 95th percentile of the last week, if there are enough runs.
    pub usual: Option<f64>,
}

pub(crate) fn overdue(db: &Connection, now: f64) -> rusqlite::Result<Vec<Overdue>> {
    let (mut runs, mut found) = (HashMap::new(), Vec::new());
    for task in unfinished::started(db, EXAMINED)? {
        let seconds = task.last(|attempt| attempt.started).map_or(0.0, |started| now - started);
        if seconds <= OVERDUE_MARGIN {
            continue;
        }
        let runs = match runs.entry(task.name.clone().unwrap_or_default()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let runs = timing::runs_of(db, place.key(), now)?;
                place.insert(runs)
            }
        };
        let (usual, are_few) = (runs.percentile(0.95), runs.count() < FEW_RUNS);
        let limit = (OVERDUE_FACTOR * usual.unwrap_or(0.0) + OVERDUE_MARGIN).max(if are_few {
            LIMIT_WITH_FEW_RUNS
        } else {
            0.0
        });
        if seconds > limit {
            found.push(Overdue { task, seconds, usual: usual.filter(|_| !are_few) });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_spellings_of_progress_give_a_percentage() {
        for (meta, expected) in [
            (r#"{"current": 3, "total": 12}"#, Some(25.0)),
            (r#"{"progress": 1, "total": 2}"#, Some(50.0)),
            (r#"{"percent": 7.5, "total": 0}"#, Some(7.5)),
            (r#"{"progress": 0.5}"#, Some(50.0)),
            (r#"{"progress": 1}"#, Some(1.0)),
            (r#"{"step": 2, "total": 1000, "percent": 80}"#, Some(80.0)),
            ("40", Some(40.0)),
            (r#"{"done": 5, "total": 2}"#, None),
            (r#"{"step": "uploading", "total": 3}"#, None),
        ] {
            assert_eq!(percent(&serde_json::from_str(meta).unwrap()), expected, "{meta}");
        }
    }
}
