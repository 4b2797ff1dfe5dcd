//! Whether the counts of two groups differ by more than chance. No I/O.
//!
//! Each trouble of each name gets Fisher's exact test, one-sided. Bonferroni's correction divides the level by the number
//! of tests, so many names raise no more false alarms than one.

use serde::Serialize;

use super::row::{Counts, Finding, Row};
use crate::history::Trouble;
use crate::text::counted;

/// The chance of a false alarm. It is low because a deploy asks again and again.
const LEVEL: f64 = 0.01;
/// A trouble that is so many times as frequent keeps the verdict open, if its own chance is this low, without the correction.
const SUSPICIOUS: (u64, f64) = (3, 0.005);
/// A name with fewer runs in either group cannot be called the same.
pub(super) const ENOUGH_RUNS: u64 = 20;
/// The share of the old group's runs whose names may have too few runs. A nightly task must not hold up each deploy.
const UNCOVERED: f64 = 0.05;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Worse,
    NotWorse,
    Undecided,
}

impl Verdict {
    pub fn text(self) -> &'static str {
        ["worse", "not worse", "undecided"][self as usize]
    }

    pub fn exit_code(self) -> u8 {
        [4, 0, 3][self as usize]
    }
}

/// Sets the finding of each row, and returns the verdict with its reason.
pub(super) fn judge(rows: &mut [Row]) -> (Verdict, String) {
    // A trouble that neither group has cannot raise an alarm.
    let is_tested = |row: &Row, trouble| row.new.counts.of(trouble) + row.old.counts.of(trouble) > 0;
    let tests =
        rows.iter().flat_map(|row| Trouble::ALL.into_iter().filter(move |trouble| is_tested(row, *trouble)));
    let tests = tests.count().max(1) as f64;
    for row in &mut *rows {
        (row.finding, row.troubles) = finding(&row.new.counts, &row.old.counts, tests);
    }
    let names = |finding| rows.iter().filter(|row| row.finding == finding).count() as u64;
    let is_open = |row: &&Row| matches!(row.finding, Finding::NotRunYet | Finding::TooFewRuns);
    let old_runs = |row: &Row| row.old.counts.runs as f64;
    let (open, all): (f64, f64) =
        (rows.iter().filter(is_open).map(old_runs).sum(), rows.iter().map(old_runs).sum());
    match (names(Finding::Worse), names(Finding::MaybeWorse), rows.iter().filter(is_open).count() as u64) {
        (worse @ 1.., ..) => {
            (Verdict::Worse, format!("The new group is clearly worse for {}.", counted(worse, "task")))
        }
        (_, some @ 1.., _) => {
            (Verdict::Undecided, format!("The new group may be worse for {}.", counted(some, "task")))
        }
        _ if all == 0.0 || open > UNCOVERED * all => (
            Verdict::Undecided,
            format!("There are too few runs to tell. A task needs {ENOUGH_RUNS} in each group."),
        ),
        (.., 0) => (Verdict::NotWorse, "No task is clearly worse in the new group.".to_owned()),
        (.., rare) => (
            Verdict::NotWorse,
            format!(
                "No task is clearly worse in the new group, but runs are lacking for {}.",
                counted(rare, "rare task")
            ),
        ),
    }
}

fn finding(new: &Counts, old: &Counts, tests: f64) -> (Finding, Vec<Trouble>) {
    let chance = |one: &Counts, other: &Counts, trouble| {
        chance_of_so_many((one.of(trouble), one.runs), (other.of(trouble), other.runs))
    };
    let those =
        |has: &dyn Fn(Trouble) -> bool| Vec::from_iter(Trouble::ALL.into_iter().filter(|one| has(*one)));
    let has_few_runs = new.runs.min(old.runs) < ENOUGH_RUNS;
    let worse = those(&|trouble| chance(new, old, trouble) * tests <= LEVEL);
    let suspicious = those(&|trouble| {
        let is_frequent =
            new.of(trouble) > 0 && new.of(trouble) * old.runs >= SUSPICIOUS.0 * old.of(trouble) * new.runs;
        is_frequent
            && (has_few_runs && trouble == Trouble::Failures || chance(new, old, trouble) <= SUSPICIOUS.1)
    });
    match () {
        () if !worse.is_empty() => (Finding::Worse, worse),
        () if !suspicious.is_empty() => (Finding::MaybeWorse, suspicious),
        () if new.runs == 0 => (Finding::NotRunYet, Vec::new()),
        () if !those(&|trouble| chance(old, new, trouble) * tests <= LEVEL).is_empty() => {
            (Finding::Better, Vec::new())
        }
        () if has_few_runs => (Finding::TooFewRuns, Vec::new()),
        () => (Finding::NoDifference, Vec::new()),
    }
}

/// The chance that a group gets at least so many of all troubled runs, if groups do not matter. Each pair has the troubled
/// runs and all runs. A group that has no more than its share gets 1.
pub(super) fn chance_of_so_many(own: (u64, u64), other: (u64, u64)) -> f64 {
    let [troubled, runs, other_troubled, other_runs] =
        [own.0, own.1, other.0, other.1].map(|count| count as f64);
    if troubled * other_runs <= other_troubled * runs {
        return 1.0;
    }
    let ways = |all: f64, some: f64| {
        libm::lgamma(all + 1.0) - libm::lgamma(some + 1.0) - libm::lgamma(all - some + 1.0)
    };
    let all_ways = ways(runs + other_runs, troubled + other_troubled);
    let terms = (0..=(own.1 - own.0).min(other.0)).map(|moved| {
        (ways(runs, troubled + moved as f64) + ways(other_runs, other_troubled - moved as f64) - all_ways)
            .exp()
    });
    // The terms fall.
    terms.take_while(|term| *term > 1e-15).sum()
}
