//! How many tasks of each name and queue have run, and for how long they have waited and run.
//!
//! The table `timing` has a row for each name, queue and *period*. Each run is added to periods of three lengths, one
//! for each [`Window`].

use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension, Result, params};
use serde::{Deserialize, Serialize};

use super::histogram::Histogram;
use super::state::State;
use super::task::{Step, Task};

/// The most pairs of name and queue in a period. Further tasks share the name [`OTHER`].
const MAX_PAIRS: usize = 1000;
pub(crate) const OTHER: &str = "__other__";
/// The seconds of the shortest period.
pub(super) const PERIOD: i64 = 300;

/// The last hour, day or week. Each has periods of its own length, so that a week is read as fast as an hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Window {
    Hour,
    Day,
    Week,
}

impl Window {
    const ALL: [Window; 3] = [Window::Hour, Window::Day, Window::Week];

    /// The length of this window's periods in seconds, and the start of its oldest period.
    fn periods(self, now: f64) -> (i64, i64) {
        let (period, count) = match self {
            Window::Hour => (PERIOD, 12),
            Window::Day => (3600, 24),
            Window::Week => (21_600, 28),
        };
        (period, (now as i64 / period - count) * period)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Timing {
    pub succeeded: u64,
    pub failed: u64,
    pub retried: u64,
    /// Only of the tasks whose wait is known.
    pub wait: Histogram,
    pub run: Histogram,
    /// The bytes by which the runs have made their processes larger, and how many have done so.
    pub growth: Option<i64>,
    pub growing: u64,
}

impl Timing {
    pub(crate) fn merge(&mut self, other: &Timing) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.retried += other.retried;
        self.wait.merge(&other.wait);
        self.run.merge(&other.run);
        self.grow(other.growth, other.growing);
    }

    /// `None` if most waits are unknown: the few tasks with an ETA say nothing about the others.
    pub(crate) fn wait_percentile(&self, share: f64) -> Option<f64> {
        self.wait.percentile(share).filter(|_| 2 * self.wait.count() >= self.run.count())
    }

    fn grow(&mut self, bytes: Option<i64>, growing: u64) {
        self.growth = bytes.map(|bytes| bytes.saturating_add(self.growth.unwrap_or(0))).or(self.growth);
        self.growing += growing;
    }
}

/// Timings by name, and then by queue. Either is empty if it is not known.
#[derive(Debug, Default)]
pub(crate) struct Timings {
    by_name: BTreeMap<String, BTreeMap<String, Timing>>,
    pairs: usize,
}

impl Timings {
    pub(crate) fn add(&mut self, task: &Task, step: Step) {
        let (name, queue) =
            (task.name.as_deref().unwrap_or_default(), task.queue.as_deref().unwrap_or_default());
        match step {
            // A wait is known at the start, or afterwards if `task-sent` arrives late (`Waited`).
            Step::Started { waited: Some(waited), .. } | Step::Waited(waited) => {
                self.of(name, queue).wait.add(waited)
            }
            Step::Ended { state, ran, growth } => {
                let timing = self.of(name, queue);
                timing.succeeded += u64::from(state == State::Succeeded);
                timing.failed += u64::from(state == State::Failed);
                timing.retried += u64::from(state == State::Retrying);
                ran.into_iter().for_each(|ran| timing.run.add(ran));
                timing.grow(growth, u64::from(growth > Some(0)));
            }
            _ => {}
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str, &Timing)> {
        let names = self.by_name.iter();
        names.flat_map(|(name, queues)| queues.iter().map(move |(queue, timing)| (&**name, &**queue, timing)))
    }

    /// Finds or adds the timing of a pair. Beyond [`MAX_PAIRS`], a new pair gets that of [`OTHER`].
    fn of(&mut self, name: &str, queue: &str) -> &mut Timing {
        let is_new = !self.by_name.get(name).is_some_and(|queues| queues.contains_key(queue));
        self.pairs += usize::from(is_new);
        let (name, queue) = if is_new && self.pairs > MAX_PAIRS { (OTHER, "") } else { (name, queue) };
        entry(entry(&mut self.by_name, name), queue)
    }
}

/// Like `map.entry(key).or_default()`, but allocates the key only if it is new.
pub(crate) fn entry<'a, T: Default>(map: &'a mut BTreeMap<String, T>, key: &str) -> &'a mut T {
    if !map.contains_key(key) {
        return map.entry(key.to_owned()).or_default();
    }
    map.get_mut(key).unwrap_or_else(|| unreachable!("the key was just found"))
}

/// Adds the timings of the five minutes from `start` to the period of each window that contains them.
pub(super) fn store(db: &Connection, start: i64, timings: &Timings) -> Result<()> {
    let mut select = db.prepare_cached(
        "SELECT json FROM timing WHERE seconds = ?1 AND start = ?2 AND name = ?3 AND queue = ?4",
    )?;
    // The columns are `seconds` (the length of the period), `start`, `name`, `queue` and `json`.
    let mut insert = db.prepare_cached("INSERT OR REPLACE INTO timing VALUES (?1, ?2, ?3, ?4, ?5)")?;
    for (seconds, _) in Window::ALL.map(|window| window.periods(0.0)) {
        let start = start / seconds * seconds;
        let mut pairs: i64 = db
            .prepare_cached("SELECT count(*) FROM timing WHERE seconds = ?1 AND start = ?2")?
            .query_row([seconds, start], |row| row.get(0))?;
        for (mut name, mut queue, timing) in timings.iter() {
            let mut stored = |name: &str, queue: &str| {
                select.query_row(params![seconds, start, name, queue], |row| read(row, 0)).optional()
            };
            let mut sum = stored(name, queue)?;
            pairs += i64::from(sum.is_none());
            if sum.is_none() && pairs > MAX_PAIRS as i64 {
                (name, queue, sum) = (OTHER, "", stored(OTHER, "")?);
            }
            let mut sum = sum.unwrap_or_default();
            sum.merge(timing);
            let json = serde_json::to_string(&sum).unwrap_or_default();
            insert.execute(params![seconds, start, name, queue, json])?;
        }
    }
    Ok(())
}

fn read(row: &rusqlite::Row<'_>, column: usize) -> Result<Timing> {
    Ok(serde_json::from_str(row.get_ref(column)?.as_str()?).unwrap_or_default())
}

/// The timing of each name, in one queue or in all.
pub(crate) fn by_name(
    db: &Connection,
    window: Window,
    queue: Option<&str>,
    now: f64,
) -> Result<BTreeMap<String, Timing>> {
    let sql =
        "SELECT name, json FROM timing WHERE seconds = ?1 AND start >= ?2 AND queue = coalesce(?3, queue)";
    let ((seconds, first), mut all) = (window.periods(now), BTreeMap::<String, Timing>::new());
    let mut select = db.prepare_cached(sql)?;
    let mut rows = select.query(params![seconds, first, queue])?;
    while let Some(row) = rows.next()? {
        entry(&mut all, row.get_ref(0)?.as_str()?).merge(&read(row, 1)?);
    }
    Ok(all)
}

/// The run times of one name in the last week.
pub(crate) fn runs_of(db: &Connection, name: &str, now: f64) -> Result<Histogram> {
    let ((seconds, first), mut all) = (Window::Week.periods(now), Histogram::default());
    let mut select =
        db.prepare_cached("SELECT json FROM timing WHERE seconds = ?1 AND start >= ?2 AND name = ?3")?;
    for timing in select.query_map(params![seconds, first, name], |row| read(row, 0))? {
        all.merge(&timing?.run);
    }
    Ok(all)
}

pub(super) fn prune(db: &Connection, now: f64) -> Result<()> {
    Window::ALL.into_iter().map(|window| window.periods(now)).try_for_each(|(seconds, first)| {
        db.execute("DELETE FROM timing WHERE seconds = ?1 AND start < ?2", [seconds, first]).map(drop)
    })
}
