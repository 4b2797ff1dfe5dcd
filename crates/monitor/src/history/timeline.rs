//! What the history has besides tasks: totals per minute, *gaps* in which the monitor may have missed events, *changes*
//! (a worker has joined, left or was lost), and paused queues. `schema.rs` has the tables.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::{Connection, Result, Row, params};

use super::state::State;
use super::task::Step;

/// How many seconds these rows stay: the longest chart, and a day.
const RETENTION: f64 = 8.0 * 86_400.0;
/// The most gaps, and the most changes.
const MAX_ROWS: u32 = 20_000;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Totals {
    pub succeeded: i64,
    pub failed: i64,
    pub retried: i64,
    pub wait: Times,
    pub run: Times,
}

/// Durations in seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Times {
    pub count: i64,
    pub sum: f64,
    pub max: f64,
}

impl Times {
    pub(crate) fn mean(&self) -> Option<f64> {
        (self.count > 0).then(|| self.sum / self.count as f64)
    }

    fn add(&mut self, seconds: Option<f64>) {
        if let Some(seconds) = seconds {
            *self = Times { count: self.count + 1, sum: self.sum + seconds, max: self.max.max(seconds) };
        }
    }
}

impl Totals {
    /// Counts what one event has added to a task.
    pub(super) fn add(&mut self, step: Step) {
        match step {
            Step::Started { waited, .. } => self.wait.add(waited),
            Step::Waited(waited) => self.wait.add(Some(waited)), // its `task-sent` has come late
            Step::Ended { state, ran, .. } => {
                self.succeeded += i64::from(state == State::Succeeded);
                self.failed += i64::from(state == State::Failed);
                self.retried += i64::from(state == State::Retrying);
                self.run.add(ran);
            }
            _ => {}
        }
    }
}

pub(super) fn add_totals(db: &Connection, minute: i64, totals: &Totals) -> Result<()> {
    let Totals { succeeded, failed, retried, wait, run } = totals;
    let sql = "INSERT INTO minute VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10) ON CONFLICT DO UPDATE SET
        succeeded = succeeded + ?2, failed = failed + ?3, retried = retried + ?4,
        waits = waits + ?5, wait_sum = wait_sum + ?6, wait_max = max(wait_max, ?7),
        runs = runs + ?8, run_sum = run_sum + ?9, run_max = max(run_max, ?10)";
    let values = params![
        minute, succeeded, failed, retried, wait.count, wait.sum, wait.max, run.count, run.sum, run.max
    ];
    db.prepare_cached(sql)?.execute(values).map(drop)
}

/// The totals of `count` periods of `minutes` each. `first` is their start, in minutes since 1970.
pub(crate) fn totals(db: &Connection, first: i64, minutes: i64, count: usize) -> Result<Vec<Totals>> {
    let sql = "SELECT (minute - ?1) / ?2 AS period, sum(succeeded), sum(failed), sum(retried),
            sum(waits), sum(wait_sum), max(wait_max), sum(runs), sum(run_sum), max(run_max)
        FROM minute WHERE minute >= ?1 GROUP BY period";
    let read = |row: &Row<'_>| {
        let times = |at: usize| -> Result<_> {
            Ok(Times { count: row.get(at)?, sum: row.get(at + 1)?, max: row.get(at + 2)? })
        };
        let (succeeded, failed, retried) = (row.get(1)?, row.get(2)?, row.get(3)?);
        Ok((row.get::<_, i64>(0)?, Totals { succeeded, failed, retried, wait: times(4)?, run: times(7)? }))
    };
    let mut periods = vec![Totals::default(); count];
    for row in db.prepare_cached(sql)?.query_map([first, minutes], read)? {
        let (period, totals) = row?;
        if let Some(slot) = periods.get_mut(period as usize) {
            *slot = totals;
        }
    }
    Ok(periods)
}

/// Notes that all events up to now have arrived, and a gap (start, end) if that was last true more than `tolerance`
/// seconds ago. Returns whether there was one.
pub(crate) fn complete(db: &Connection, now: f64, tolerance: f64) -> Result<bool> {
    let sql = "INSERT INTO gap SELECT complete_until, ?1 FROM monitor WHERE complete_until < ?1 - ?2";
    let gaps = db.prepare_cached(sql)?.execute([now, tolerance])?;
    db.prepare_cached("UPDATE monitor SET complete_until = ?1")?.execute([now])?;
    Ok(gaps > 0)
}

/// When a monitor last had all events.
pub(crate) fn complete_until(db: &Connection) -> Result<Option<f64>> {
    db.prepare_cached("SELECT max(complete_until) FROM monitor")?.query_row([], |row| row.get(0))
}

/// Start and end of the last 200 gaps since then, the oldest first.
pub(crate) fn gaps(db: &Connection, since: f64) -> Result<Vec<(f64, f64)>> {
    let sql =
        "SELECT * FROM (SELECT start, end FROM gap WHERE end >= ?1 ORDER BY end DESC LIMIT 200) ORDER BY end";
    db.prepare_cached(sql)?.query_map([since], |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
}

/// The time since which no event is missing: the end of the last gap, or `now` while the monitor is over 5 s behind.
pub(super) fn complete_since(db: &Connection, now: f64) -> Result<f64> {
    let sql = "SELECT iif(complete_until < ?1 - 5, ?1, (SELECT coalesce(max(end), 0) FROM gap)) FROM monitor";
    db.prepare_cached(sql)?.query_row([now], |row| row.get(0))
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Change {
    pub at: f64,
    pub worker: String,
    /// `JOINED`, `LEFT` or `LOST`.
    pub kind: String,
    /// Tells processes with one name apart.
    pub process: Option<i64>,
}

impl Change {
    pub(crate) const JOINED: &str = "joined";
    pub(crate) const LEFT: &str = "left";
    pub(crate) const LOST: &str = "lost";

    fn read(row: &Row<'_>) -> Result<Self> {
        Ok(Change { at: row.get(0)?, worker: row.get(1)?, kind: row.get(2)?, process: row.get(3)? })
    }
}

pub(crate) fn add_change(db: &Connection, change: &Change) -> Result<()> {
    let values = params![change.at, change.worker, change.kind, change.process];
    db.prepare_cached("INSERT INTO change VALUES (?1, ?2, ?3, ?4)")?.execute(values).map(drop)
}

/// The changes since a time, the newest first.
pub(crate) fn changes(db: &Connection, since: f64) -> Result<Vec<Change>> {
    db.prepare_cached("SELECT * FROM change WHERE at >= ?1 ORDER BY rowid DESC")?
        .query_map([since], Change::read)?
        .collect()
}

/// The last change of each worker. Beside `max`, SQLite takes the other columns from the row that has the maximum.
pub(crate) fn last_changes(db: &Connection) -> Result<Vec<Change>> {
    db.prepare("SELECT *, max(rowid) FROM change GROUP BY worker")?.query_map([], Change::read)?.collect()
}

/// The paused queues, each with the workers that have consumed it.
pub(crate) type Paused = BTreeMap<String, BTreeSet<String>>;

/// The paused queues, and the resumed ones with the workers that have not confirmed that.
pub(crate) fn paused(db: &Connection) -> Result<(Paused, Paused)> {
    let mut all = Paused::new();
    let mut select = db.prepare_cached("SELECT queue, worker FROM paused")?;
    for row in select.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))? {
        let (queue, worker): (String, String) = row?;
        all.entry(queue).or_default().insert(worker);
    }
    let paused = all.extract_if(.., |_, workers| workers.remove("")).collect();
    Ok((paused, all))
}

/// Stores a pause with the workers to resume later. The row with an empty name is the pause itself.
pub(crate) fn pause(db: &Connection, queue: &str, workers: &[String], now: f64) -> Result<()> {
    let mut insert = db.prepare("INSERT OR REPLACE INTO stopped VALUES (?1, ?2, ?3)")?;
    workers.iter().try_for_each(|worker| insert.execute(params![queue, worker, now]).map(drop))?;
    let mut insert = db.prepare("INSERT OR IGNORE INTO paused VALUES (?1, ?2)")?;
    let mut workers = workers.iter().map(String::as_str).chain([""]);
    workers.try_for_each(|worker| insert.execute([queue, worker]).map(drop))
}

/// When each worker was last told to stop consuming a queue.
pub(crate) fn stops(db: &Connection, queue: &str) -> Result<BTreeMap<String, f64>> {
    let mut select = db.prepare_cached("SELECT worker, at FROM stopped WHERE queue = ?1")?;
    select.query_map([queue], |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
}

/// Deletes a pause, but keeps the rows of the workers that have not resumed.
pub(crate) fn resume(db: &Connection, queue: &str, unresumed: &BTreeSet<String>) -> Result<()> {
    let names = serde_json::to_string(unresumed).unwrap_or_default();
    for table in ["paused", "stopped"] {
        let sql = format!(
            "DELETE FROM {table} WHERE queue = ?1 AND worker NOT IN (SELECT value FROM json_each(?2))"
        );
        db.execute(&sql, [queue, &names])?;
    }
    Ok(())
}

/// Deletes old rows, also from `backlog`, which has the depths of the queues.
pub(super) fn prune(db: &Connection, now: f64) -> Result<()> {
    for table in ["minute", "backlog"] {
        db.execute(&format!("DELETE FROM {table} WHERE minute * 60 < ?1"), [now - RETENTION])?;
    }
    for (table, time) in [("gap", "end"), ("change", "at")] {
        let sql = format!(
            "DELETE FROM {table} WHERE {time} < ?1 OR rowid <= (SELECT max(rowid) FROM {table}) - ?2"
        );
        db.execute(&sql, params![now - RETENTION, MAX_ROWS])?;
    }
    Ok(())
}
