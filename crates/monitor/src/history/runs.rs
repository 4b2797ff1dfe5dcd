//! The table `run`, which comparisons of workers read. An *attempt* is one delivery of a task to a worker. A *run* is
//! an attempt that has succeeded or had a [`Trouble`]: it failed, asked for a retry, or was repeated without one.
//!
//! The table follows from the attempts of the tasks, and has only numbers: a *label* stands for each text, and `marks` has a bit
//! for each trouble.

use std::collections::{HashMap, HashSet};

use rusqlite::{Connection, Result, params_from_iter};

use super::attempt::Attempt;
use super::filter::patterns;
use super::state::State;
use super::task::{Task, WORKER_LOST, class_of};
use super::trouble::Trouble;

/// The bit in `marks` for an `async def` that Celery's worker has not awaited. The troubles have bits 0 to 2.
pub(crate) const UNAWAITED: u8 = 1 << 3;

/// A run, with texts or with their labels.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Run<Worker, Software, Error> {
    /// When it has ended, by its worker's clock.
    pub at: f64,
    pub worker: Worker,
    pub software: Software,
    pub marks: u8,
    /// The class of its exception.
    pub error: Error,
    pub seconds: Option<f64>,
}

/// A run with the label of its task's name.
pub(crate) type Stored = (i32, Run<i32, i32, i32>);

/// The runs of a task. A revoke, a handover or an unknown outcome is no run, because it says nothing about the worker.
pub(super) fn of(task: &Task) -> impl Iterator<Item = Run<&str, Option<&str>, Option<String>>> {
    task.attempts.iter().enumerate().filter_map(|(index, attempt)| {
        let is_lost = attempt.state == State::Unknown && attempt.is_lost;
        let is_repeated = is_repeated(attempt, &task.attempts[index + 1..]);
        // A task that rejects its message and never runs again counts as failed.
        let is_dropped = attempt.state == State::Rejected && attempt.started.is_some() && !is_repeated;
        let has_failed = attempt.state == State::Failed || is_lost || is_dropped;
        let troubles = [has_failed, attempt.state == State::Retrying, is_repeated];
        let marks: u8 =
            Trouble::ALL.iter().zip(troubles).map(|(trouble, has)| trouble.bit() * u8::from(has)).sum();
        if attempt.worker.is_empty() || (marks == 0 && attempt.state != State::Succeeded) {
            return None;
        }
        let is_last = index + 1 == task.attempts.len();
        let measured = task.runtime.filter(|_| is_last && attempt.state == State::Succeeded);
        Some(Run {
            at: attempt.ended.or(attempt.started).unwrap_or(attempt.begin()).min(task.at),
            worker: &*attempt.worker,
            software: attempt.software.as_deref(),
            marks: marks | (UNAWAITED * u8::from(is_last && task.is_unawaited())),
            error: attempt
                .exception
                .as_deref()
                .or(is_lost.then_some(WORKER_LOST))
                .or(is_dropped.then_some("Reject"))
                .map(class_of),
            seconds: measured
                .or(attempt.ended.zip(attempt.started).map(|(end, start)| (end - start).max(0.0))),
        })
    })
}

/// Whether the task has started again after this attempt, and not as a retry or a replacement.
fn is_repeated(attempt: &Attempt, later: &[Attempt]) -> bool {
    let is_final =
        matches!(attempt.state, State::Succeeded | State::Failed | State::Rejected | State::Unknown);
    let repeats =
        |other: &Attempt| other.started.is_some() && other.retries == attempt.retries && !other.replaces;
    is_final && attempt.started.is_some() && later.iter().any(repeats)
}

/// The runs that have ended since a time. The file of an earlier release has none.
pub(crate) fn since(db: &Connection, time: f64) -> Result<Vec<Stored>> {
    if !db.table_exists(None, "run")? {
        return Ok(Vec::new());
    }
    // Two labels are packed into each column, because reading a column costs more, and there may be a million rows.
    let sql =
        "SELECT at, name << 32 | error, worker << 32 | software, marks, seconds FROM run WHERE at >= ?1";
    let read = |row: &rusqlite::Row<'_>| {
        let halves = |column| row.get(column).map(|both: i64| ((both >> 32) as i32, both as i32));
        let ((name, error), (worker, software)) = (halves(1)?, halves(2)?);
        Ok((name, Run { at: row.get(0)?, worker, software, marks: row.get(3)?, error, seconds: row.get(4)? }))
    };
    db.prepare_cached(sql)?.query_map([time], read)?.collect()
}

/// For the newest tasks that are past `Pending` (state 0): the labels of name and worker, and the time of receipt.
pub(crate) fn receipts(db: &Connection, limit: u32) -> Result<Vec<(i32, i32, f64)>> {
    let sql = "SELECT name, worker, received FROM task JOIN detail USING (seq)
        WHERE state > 0 AND received IS NOT NULL ORDER BY seq DESC LIMIT ?1";
    db.prepare_cached(sql)?.query_map([limit], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?.collect()
}

/// The names of the tasks that one of these queues or workers has had since a time. All are labels.
pub(crate) fn names_in<Labels: IntoIterator<Item = i32>>(
    db: &Connection,
    queues: Labels,
    workers: Labels,
    since: f64,
) -> Result<Vec<i32>> {
    let list = |labels: Labels| Vec::from_iter(labels.into_iter().map(|label| label.to_string())).join(",");
    let (queues, workers) = (list(queues), list(workers));
    let sql = format!(
        "SELECT DISTINCT name FROM task WHERE at >= ?1 AND (queue IN ({queues}) OR worker IN ({workers}))"
    );
    db.prepare(&sql)?.query_map([since], |row| row.get(0))?.collect()
}

pub(crate) fn labels(db: &Connection) -> Result<HashMap<i32, String>> {
    db.prepare_cached("SELECT id, text FROM label")?
        .query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?
        .collect()
}

/// The labels that match a list of patterns, as the filter reads it.
pub(crate) fn matching(db: &Connection, list: &str) -> Result<HashSet<i32>> {
    let patterns = patterns(list);
    let sql = format!("SELECT id FROM label WHERE {}", vec!["text GLOB ?"; patterns.len()].join(" OR "));
    db.prepare(&sql)?.query_map(params_from_iter(patterns), |row| row.get(0))?.collect()
}
