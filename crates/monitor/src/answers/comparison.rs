//! Compares the runs of two groups of workers, name by name.
//!
//! | file | purpose |
//! |---|---|
//! | `groups` | which runs are new and which old, and when both groups ran |
//! | `verdict` | whether the counts differ by more than chance; no I/O |

mod groups;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::{BTreeMap, HashMap};

use rusqlite::Connection;
use serde::Serialize;

pub use self::groups::Choice;
use self::groups::Groups;
pub use self::verdict::{Counts, Finding, Verdict};
use crate::history::histogram::Histogram;
use crate::history::runs::{self, Stored, Trouble};
use crate::history::timeline;
use crate::text::{NONE, count, counted, seconds};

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

#[derive(Debug, Clone, Default, Serialize)]
pub struct Group {
    /// A pattern of names, or the software of its workers.
    pub name: String,
    pub workers: usize,
    pub runs: u64,
}

#[derive(Debug, Clone, Serialize)]
pub struct Row {
    pub name: String,
    pub finding: Finding,
    /// What is clearly or possibly worse in the new group.
    pub troubles: Vec<Trouble>,
    pub new: Side,
    pub old: Side,
}

/// The runs of one task name in one group. Times are seconds.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Side {
    #[serde(flatten)]
    pub counts: Counts,
    pub run_p50: Option<f64>,
    pub run_p95: Option<f64>,
    /// The classes that the other group does not have, the most frequent first.
    pub own_exceptions: Vec<String>,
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

impl Group {
    /// `celeriac 0.5.0: 1 worker, 120 runs`.
    pub fn summary(&self) -> String {
        let name = if self.name.is_empty() { NONE } else { &self.name };
        format!("{name}: {}, {}", counted(self.workers as u64, "worker"), counted(self.runs, "run"))
    }
}

impl Row {
    fn rank(&self) -> (Finding, std::cmp::Reverse<u64>, &str) {
        let troubles: u64 = self.troubles.iter().map(|trouble| self.new.counts.of(*trouble)).sum();
        let weight = if troubles > 0 { troubles } else { self.new.counts.runs + self.old.counts.runs };
        (self.finding, std::cmp::Reverse(weight), &self.name)
    }
}

impl Side {
    /// `3 (12.5 %)`.
    pub fn text(&self, trouble: Trouble) -> String {
        match (self.counts.of(trouble), self.counts.runs) {
            (_, 0) => NONE.to_owned(),
            (0, _) => "0".to_owned(),
            (some, runs) => format!("{} ({:.1} %)", count(some), some as f64 * 100.0 / runs as f64),
        }
    }

    pub fn times(&self) -> [String; 2] {
        [self.run_p50, self.run_p95].map(|time| time.map_or(NONE.to_owned(), seconds))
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
    let mut by_name = BTreeMap::<i32, [Tally; 2]>::new();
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
