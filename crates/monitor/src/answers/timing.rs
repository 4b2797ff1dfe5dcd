//! The table of task names, with their counts, durations and growth of memory. The pages and `show timing` share it.

use clap::ValueEnum;
use rusqlite::Connection;
use serde::Serialize;

use crate::history::timing::{self, Window};
use crate::text::{NONE, bytes, count, seconds};

/// A task name leaks memory if its runs have grown their processes by `LEAK_BYTES`, and the runs that did so are at
/// least `LEAK_RUNS` and one in `LEAK_ONE_IN`. The last rule excuses many processes that each only warm up.
const LEAK_BYTES: i64 = 100_000_000;
const LEAK_RUNS: u64 = 10;
const LEAK_ONE_IN: u64 = 20;

/// A column. The table has the largest value first, and names in their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Column {
    Name,
    Count,
    Failures,
    WaitP50,
    WaitP95,
    RunP50,
    RunP95,
    #[default]
    Share,
    Growth,
}

impl Column {
    /// Its name in a link and on the command line.
    pub(crate) fn key(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub(crate) fn title(self) -> &'static str {
        [
            "Task",
            "Runs",
            "Failing",
            "Wait p50",
            "Wait p95",
            "Run p50",
            "Run p95",
            "Worker time",
            "Memory growth",
        ][self as usize]
    }
}

/// Durations are seconds, and shares are from 0 to 1. What is not known is `null`.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub name: String,
    pub count: u64,
    pub failure_rate: Option<f64>,
    pub wait_p50: Option<f64>,
    pub wait_p95: Option<f64>,
    /// The number of runs whose wait in the queue is known, which needs a send time or an ETA.
    pub known_waits: u64,
    pub run_p50: Option<f64>,
    pub run_p95: Option<f64>,
    /// This name's share of the run time of all tasks.
    pub share_of_time: Option<f64>,
    pub memory_growth_bytes: Option<i64>,
    pub leaks: bool,
}

impl Row {
    fn number(&self, column: Column) -> Option<f64> {
        match column {
            Column::Name => None,
            Column::Count => Some(self.count as f64),
            Column::Failures => self.failure_rate,
            Column::WaitP50 => self.wait_p50,
            Column::WaitP95 => self.wait_p95,
            Column::RunP50 => self.run_p50,
            Column::RunP95 => self.run_p95,
            Column::Share => self.share_of_time,
            Column::Growth => self.memory_growth_bytes.map(|bytes| bytes as f64),
        }
    }

    pub(crate) fn text(&self, column: Column) -> String {
        match (column, self.number(column)) {
            (Column::Name, _) if self.name.is_empty() => "(name not known)".to_owned(),
            (Column::Name, _) => self.name.clone(),
            (Column::WaitP50 | Column::WaitP95, None) => "unknown".to_owned(),
            (_, None) => NONE.to_owned(),
            (Column::Count, _) => count(self.count),
            (Column::Failures | Column::Share, Some(0.0)) => "0 %".to_owned(),
            (Column::Failures | Column::Share, Some(share)) => format!("{:.1} %", share * 100.0),
            (Column::Growth, Some(size)) => format!("+{}", bytes(size as u64)),
            (_, Some(time)) => seconds(time),
        }
    }
}

pub(crate) fn table(
    db: &Connection,
    window: Window,
    queue: Option<&str>,
    by: Column,
    now: f64,
) -> rusqlite::Result<Vec<Row>> {
    let all = timing::by_name(db, window, queue, now)?;
    let total: f64 = all.values().map(|timing| timing.run.sum).sum();
    let share = |part: f64, whole: f64| (whole > 0.0).then(|| part / whole);
    let mut rows: Vec<_> = all
        .into_iter()
        .map(|(name, timing)| Row {
            name,
            count: timing.succeeded + timing.failed + timing.retried,
            failure_rate: share(timing.failed as f64, (timing.succeeded + timing.failed) as f64),
            wait_p50: timing.wait_percentile(0.5),
            wait_p95: timing.wait_percentile(0.95),
            known_waits: timing.wait.count(),
            run_p50: timing.run.percentile(0.5),
            run_p95: timing.run.percentile(0.95),
            share_of_time: share(timing.run.sum, total),
            memory_growth_bytes: timing.growth,
            leaks: timing.growth >= Some(LEAK_BYTES)
                && timing.growing >= LEAK_RUNS.max(timing.run.count() / LEAK_ONE_IN),
        })
        .collect();
    let key = |row: &Row| row.number(by).unwrap_or(f64::MIN);
    rows.sort_by(|one, other| key(other).total_cmp(&key(one)));
    Ok(rows)
}
