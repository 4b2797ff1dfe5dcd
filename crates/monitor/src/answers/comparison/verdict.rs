//! Judges by the counts of their runs whether new workers are worse than old ones. No I/O.
//!
//! A [`Row`] has the runs of one task name in both groups. A *trouble* is a failure, a retry or a repeated run, and a
//! *pass* is the verdict "not worse".
//!
//! Each trouble of each name gets a test for a rise. Bonferroni's correction divides the level by the number of tests, so
//! many names raise no more false alarms than one. A pass needs no correction, because each name must earn it.
//!
//! A name is *open* while its runs do not rule out a [`CLEAR_RISE`] of failures. The new group passes if no name is
//! worse or suspicious, and the open names meet three conditions:
//!
//! 1. Each of them is [`RARE`].
//! 2. Those with [`FEW_RUNS`] are rare together.
//! 3. All of them are rare together, or their summed runs rule out a clear rise.

use serde::Serialize;

use super::chance::{chance_of_so_many, possible_rise, share};
use super::row::{Counts, Finding, Row};
use crate::history::Trouble;
use crate::text::counted;

/// The chance of a false alarm. It is low because a deploy repeats its comparison many times.
const LEVEL: f64 = 0.01;
/// The rise in the share of failed runs that a pass rules out.
const CLEAR_RISE: f64 = 0.1;
/// A trouble is suspicious if it is so many times as frequent in the new group, with so low an uncorrected p-value.
const SUSPICIOUS_RATIO: u64 = 3;
const SUSPICIOUS_CHANCE: f64 = 0.005;
/// A name with fewer runs in either group is untested, unless they rule out a clear rise.
const FEW_RUNS: u64 = 20;
/// Below this share of a group's runs, a name is rare. A nightly task must not hold up each deploy.
const RARE: f64 = 0.05;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Worse,
    NotWorse,
    Undecided,
}

impl Verdict {
    pub(crate) fn text(self) -> &'static str {
        ["worse", "not worse", "undecided"][self as usize]
    }

    pub(crate) fn exit_code(self) -> u8 {
        [4, 0, 3][self as usize]
    }
}

pub(super) struct Judgement {
    pub verdict: Verdict,
    pub reason: String,
    /// The rise in the share of failed runs that the runs rule out, if they pass.
    pub possible_rise: Option<f64>,
}

/// Sets the finding of each row, and judges all of them.
pub(super) fn judge(rows: &mut [Row]) -> Judgement {
    // A trouble that neither group has cannot raise an alarm.
    let is_tested = |row: &Row, trouble| row.new.counts.of(trouble) + row.old.counts.of(trouble) > 0;
    let tests =
        rows.iter().flat_map(|row| Trouble::ALL.into_iter().filter(move |trouble| is_tested(row, *trouble)));
    let tests = tests.count().max(1) as f64;
    for row in &mut *rows {
        row.possible_rise = possible_rise(row.new.counts.failed(), row.old.counts.failed());
        (row.finding, row.troubles) = finding(row, tests);
    }
    let names = |finding| rows.iter().filter(|row| row.finding == finding).count() as u64;
    let without_pass = |verdict, reason| Judgement { verdict, reason, possible_rise: None };
    match (names(Finding::Worse), names(Finding::MaybeWorse), evidence(rows)) {
        (worse @ 1.., ..) => without_pass(
            Verdict::Worse,
            format!("The new group is clearly worse for {}.", counted(worse, "task")),
        ),
        (_, some @ 1.., _) => without_pass(
            Verdict::Undecided,
            format!("The new group may be worse for {}.", counted(some, "task")),
        ),
        (.., Err(reason)) => without_pass(Verdict::Undecided, reason),
        (.., Ok(rise)) => {
            let but = match rows.iter().filter(|row| row.possible_rise > CLEAR_RISE).count() as u64 {
                0 => String::new(),
                rare => format!(", except for {} with too few runs", counted(rare, "rare task")),
            };
            let reason = format!("The runs rule out a rise in failures of more than {}{but}.", points(rise));
            Judgement { verdict: Verdict::NotWorse, reason, possible_rise: Some(rise) }
        }
    }
}

/// Checks the three conditions of a pass. Returns the rise in failures that the runs rule out, or why they do not pass.
fn evidence(rows: &[Row]) -> Result<f64, String> {
    let [(_, new_runs), (_, old_runs)] = totals(rows.iter());
    if old_runs < FEW_RUNS {
        return Err(format!("There are too few runs to tell. The old group needs {FEW_RUNS}."));
    }
    let weight =
        |row: &Row| share((row.new.counts.runs, new_runs)).max(share((row.old.counts.runs, old_runs)));
    let (open, settled): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.possible_rise > CLEAR_RISE);
    let is_rare = |[_, (_, runs_in_old)]: [(u64, u64); 2]| share((runs_in_old, old_runs)) <= RARE;
    let (together, untested) =
        (totals(open.iter().copied()), totals(open.iter().copied().filter(|row| has_few_runs(row))));
    let rise_of_open = if is_rare(together) { 0.0 } else { possible_rise(together[0], together[1]) };
    let busiest = open.iter().max_by(|one, other| weight(one).total_cmp(&weight(other)));
    // The three terms are the failures of the conditions 1, 2 and 3. The busiest open name stands in the reason.
    match busiest.filter(|row| weight(row) >= RARE || !is_rare(untested) || rise_of_open > CLEAR_RISE) {
        None => Ok(settled.iter().map(|row| row.possible_rise).fold(rise_of_open, f64::max)),
        Some(row) if row.new.counts.runs == 0 => Err(format!(
            "The new group has not run {}. If it does not consume that task's queue, name the workers of its \
             queues with --old.",
            row.name
        )),
        Some(row) => Err(format!(
            "There are too few runs to rule out a rise in failures of {}. For {}, it may be {}.",
            points(CLEAR_RISE),
            row.name,
            points(row.possible_rise)
        )),
    }
}

/// The failed runs and all runs, of the new group and of the old one.
fn totals<'a>(rows: impl Iterator<Item = &'a Row>) -> [(u64, u64); 2] {
    let add = |sum: (u64, u64), counts: &Counts| (sum.0 + counts.failures, sum.1 + counts.runs);
    rows.fold([(0, 0); 2], |[new, old], row| [add(new, &row.new.counts), add(old, &row.old.counts)])
}

/// Rounded up, so that it claims no more than the runs show.
fn points(rise: f64) -> String {
    counted((rise * 100.0).ceil().max(1.0) as u64, "percentage point")
}

fn has_few_runs(row: &Row) -> bool {
    row.new.counts.runs.min(row.old.counts.runs) < FEW_RUNS
}

/// The finding of one name, and the troubles that make it worse or suspicious. `tests` is the number of all tests.
fn finding(row: &Row, tests: f64) -> (Finding, Vec<Trouble>) {
    let (new, old, is_open) = (&row.new.counts, &row.old.counts, row.possible_rise > CLEAR_RISE);
    let chance = |one: &Counts, other: &Counts, trouble| {
        chance_of_so_many((one.of(trouble), one.runs), (other.of(trouble), other.runs))
    };
    let troubles_where =
        |has: &dyn Fn(Trouble) -> bool| Vec::from_iter(Trouble::ALL.into_iter().filter(|one| has(*one)));
    let worse = troubles_where(&|trouble| chance(new, old, trouble) * tests <= LEVEL);
    // A rare name can pass while it is open. So far more frequent failures make an open name suspicious without a low
    // p-value, if it has few runs or the observed rise is clear.
    let has_risen = is_open && (has_few_runs(row) || share(new.failed()) - share(old.failed()) >= CLEAR_RISE);
    let suspicious = troubles_where(&|trouble| {
        let is_frequent = new.of(trouble) > 0
            && new.of(trouble) * old.runs >= SUSPICIOUS_RATIO * old.of(trouble) * new.runs;
        is_frequent
            && ((has_risen && trouble == Trouble::Failures) || chance(new, old, trouble) <= SUSPICIOUS_CHANCE)
    });
    if !worse.is_empty() {
        return (Finding::Worse, worse);
    }
    if !suspicious.is_empty() {
        return (Finding::MaybeWorse, suspicious);
    }
    // On Celery's workers, an `async def` "succeeds" with a coroutine that nobody awaits.
    let finding = if new.unawaited + old.unawaited > 0 {
        Finding::NotAwaited
    } else if new.runs == 0 {
        Finding::NotRunYet
    } else if is_open {
        Finding::TooFewRuns
    } else if Trouble::ALL.into_iter().any(|trouble| chance(old, new, trouble) * tests <= LEVEL) {
        Finding::Better
    } else {
        Finding::NoDifference
    };
    (finding, Vec::new())
}
