//! One row of the comparison between new and old workers: the runs of one task name in both groups.
//!
//! A run can have three kinds of [`Trouble`]: it fails, it asks for a retry, or it is *repeated*, which means that its
//! task starts again without a retry. `verdict.rs` sets each row's finding.

use serde::Serialize;

use crate::history::Trouble;
use crate::history::runs::UNAWAITED;
use crate::text::{NONE, count, seconds};

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Row {
    pub name: String,
    pub finding: Finding,
    /// What is clearly or possibly worse in the new group.
    pub troubles: Vec<Trouble>,
    /// The most by which the share of failed runs may have risen, from 0 to 1.
    pub possible_rise: f64,
    pub new: Side,
    pub old: Side,
}

/// The runs of one task name in one group. Times are seconds.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Side {
    #[serde(flatten)]
    pub counts: Counts,
    pub run_p50: Option<f64>,
    pub run_p95: Option<f64>,
    /// The exception classes that occur only in this group, the most frequent first.
    pub own_exceptions: Vec<String>,
}

impl Row {
    pub(super) fn new(name: String, new: Side, old: Side) -> Self {
        Row { name, finding: Finding::TooFewRuns, troubles: Vec::new(), possible_rise: 1.0, new, old }
    }

    /// The sort key: the finding, then the most troubled runs (or without troubles the most runs), then the name.
    pub(super) fn rank(&self) -> (Finding, std::cmp::Reverse<u64>, &str) {
        let troubles: u64 = self.troubles.iter().map(|trouble| self.new.counts.of(*trouble)).sum();
        let weight = if troubles > 0 { troubles } else { self.new.counts.runs + self.old.counts.runs };
        (self.finding, std::cmp::Reverse(weight), &self.name)
    }
}

impl Side {
    /// The number and the share of the runs with this trouble, such as `3 (12.5 %)`.
    pub(crate) fn text(&self, trouble: Trouble) -> String {
        match (self.counts.of(trouble), self.counts.runs) {
            (_, 0) => NONE.to_owned(),
            (0, _) => "0".to_owned(),
            (some, runs) => format!("{} ({:.1} %)", count(some), some as f64 * 100.0 / runs as f64),
        }
    }

    pub(crate) fn times(&self) -> [String; 2] {
        [self.run_p50, self.run_p95].map(|time| time.map_or(NONE.to_owned(), seconds))
    }
}

/// What the runs of one name show about the new group. The rows are sorted in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Finding {
    Worse,
    MaybeWorse,
    /// Some runs are [`Counts::unawaited`].
    NotAwaited,
    Better,
    NotRunYet,
    TooFewRuns,
    NoDifference,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    pub runs: u64,
    pub failures: u64,
    pub retries: u64,
    pub repeats: u64,
    /// The runs of an `async def` on Celery's workers, which "succeed" with a coroutine that nobody awaits.
    pub unawaited: u64,
}

impl Finding {
    pub(crate) fn text(self) -> &'static str {
        ["worse", "maybe worse", "not awaited", "better", "not run yet", "too few runs", "no difference"]
            [self as usize]
    }
}

impl Counts {
    pub(crate) fn of(&self, trouble: Trouble) -> u64 {
        [self.failures, self.retries, self.repeats][trouble as usize]
    }

    /// The failed runs and all runs.
    pub(super) fn failed(&self) -> (u64, u64) {
        (self.failures, self.runs)
    }

    /// Counts one run. `marks` has a bit for each of its troubles, and the bit `UNAWAITED`.
    pub(super) fn add(&mut self, marks: u8) {
        let [failures, retries, repeats] = Trouble::ALL.map(|trouble| u64::from(marks & trouble.bit() != 0));
        self.runs += 1;
        self.failures += failures;
        self.retries += retries;
        self.repeats += repeats;
        self.unawaited += u64::from(marks & UNAWAITED != 0);
    }
}
