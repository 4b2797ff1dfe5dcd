//! Compares the runs of two groups of workers, name by name.
//!
//! | file | purpose |
//! |---|---|
//! | `groups` | which runs are new and which old, and when both groups ran |
//! | `row` | the figures of one task name |
//! | `verdict` | whether the counts differ by more than chance; no I/O |

mod groups;
mod row;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::{BTreeMap, HashMap};

use rusqlite::Connection;
use rustc_hash::FxHashMap;
use serde::Serialize;

pub use self::groups::Choice;
use self::groups::{Group, Groups};
use self::row::Counts;
pub use self::row::{Finding, Row, Side};
pub use self::verdict::Verdict;
use crate::history::histogram::Histogram;
use crate::history::runs::{self, Stored};
use crate::history::timeline;
use crate::text::seconds;

/// The most classes of exceptions that a row names for one group.
const MAX_EXCEPTIONS: usize = 5;

#[derive(Debug, Clone, Serialize)]
pub struct Comparison {
    pub verdict: Verdict,
    /// A sentence that explains the verdict.
    pub reason: String,
    pub new: Group,
    pub old: Group,
    /// The time in which both groups ran, in seconds since 1970.
    pub since: Option<f64>,
    pub until: Option<f64>,
    /// What is clearly worse comes first.
    pub tasks: Vec<Row>,
}

#[derive(Default)]
struct Tally {
    counts: Counts,
    times: Histogram,
    exceptions: BTreeMap<i32, u64>,
}

impl Comparison {
    pub fn read(db: &Connection, choice: &Choice, now: f64) -> rusqlite::Result<Self> {
        let (all, labels) = (runs::since(db, choice.since)?, runs::labels(db)?);
        let groups = Groups::choose(db, choice, &all, &labels)?;
        let shared = groups.shared_time(&timeline::changes(db, 0.0)?, &labels, now);
        let shared = shared.map(|(since, until)| (since.max(choice.since), until.max(choice.since)));
        let mut tasks = rows(&all, &groups, shared, &labels);
        let (verdict, reason) = match (verdict::judge(&mut tasks), shared) {
            // These may be the runs of an earlier deploy.
            ((Verdict::NotWorse, _), Some((_, until))) if now - until > groups::RESTART => (
                Verdict::Undecided,
                format!("The groups have not run together for {}.", seconds(now - until)),
            ),
            (judged, _) => judged,
        };
        tasks.sort_by(|one, other| one.rank().cmp(&other.rank()));
        let [mut new, mut old] = groups.described();
        new.runs = tasks.iter().map(|row| row.new.counts.runs).sum();
        old.runs = tasks.iter().map(|row| row.old.counts.runs).sum();
        let reason = match (new.workers, old.workers, shared) {
            (0, 0, _) => "No task has run on a worker that sends task events.".to_owned(),
            (0, ..) => format!("No task has run on a worker that matches {}.", new.name),
            (_, 0, _) => format!("No task has run on another group of workers than {}.", new.name),
            (.., None) => "The two groups have never run at the same time.".to_owned(),
            _ => reason,
        };
        let (since, until) = shared.unzip();
        Ok(Comparison { verdict, reason, new, old, since, until, tasks })
    }
}

impl Tally {
    fn side(&self, other: &Tally, labels: &HashMap<i32, String>) -> Side {
        let mut own: Vec<_> =
            self.exceptions.iter().filter(|(id, _)| !other.exceptions.contains_key(id)).collect();
        own.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        let classes = own.into_iter().filter_map(|(id, _)| labels.get(id)).filter(|class| !class.is_empty());
        Side {
            counts: self.counts,
            run_p50: self.times.percentile(0.5),
            run_p95: self.times.percentile(0.95),
            own_exceptions: classes.take(MAX_EXCEPTIONS).cloned().collect(),
        }
    }
}

fn rows(
    all: &[Stored],
    groups: &Groups,
    shared: Option<(f64, f64)>,
    labels: &HashMap<i32, String>,
) -> Vec<Row> {
    let Some((since, until)) = shared else { return Vec::new() };
    let mut by_name = FxHashMap::<i32, [Tally; 2]>::default();
    for (name, run) in all.iter().filter(|(_, run)| (since..=until).contains(&run.at)) {
        let Some(group) = groups.of(run.worker, run.software) else { continue };
        let tally = &mut by_name.entry(*name).or_default()[group];
        tally.counts.add(run.marks);
        run.seconds.into_iter().for_each(|seconds| tally.times.add(seconds));
        if run.marks != 0 {
            *tally.exceptions.entry(run.error).or_default() += 1;
        }
    }
    let row = |(name, [new, old]): (i32, [Tally; 2])| {
        let name = labels.get(&name).filter(|name| !name.is_empty())?.clone();
        let (new, old) = (new.side(&old, labels), old.side(&new, labels));
        Some(Row { name, finding: Finding::TooFewRuns, troubles: Vec::new(), new, old })
    };
    by_name.into_iter().filter_map(row).collect()
}
