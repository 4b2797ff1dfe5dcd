//! The last outcome of each step, in a file that outlasts an interruption.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, Result};
use serde_json::{Map, Value};

/// The columns of [`Record::rows`].
pub const HEAD: [&str; 5] = ["step", "outcome", "seconds", "commit", "last passed"];

const PENDING: &str = "pending";
const PASSED: &str = "passed";
const FAILED: &str = "FAILED";

/// The cells of the table, by step and column.
pub struct Record {
    file: PathBuf,
    steps: BTreeMap<String, Map<String, Value>>,
}

impl Record {
    /// Reads the record in a folder. It is empty before the first run.
    pub fn open(folder: &Path) -> Result<Self> {
        let file = folder.join("record.json");
        let steps = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            content => serde_json::from_slice(&content?)
                .with_context(|| format!("{} is damaged; delete it", file.display()))?,
        };
        Ok(Record { file, steps })
    }

    /// Returns which of these steps have to run: all, unless a run of this revision was interrupted before one of them.
    /// A step that had failed by then stays failed, since a second try could hide a fault.
    pub fn begin<'a>(&mut self, steps: &[&'a str], revision: &str) -> Result<Vec<&'a str>> {
        let is_current = |step: &str| self.cell(step, "commit") == revision;
        let is_pending = |step: &str| self.cell(step, "outcome") == PENDING;
        let mut left = steps.to_vec();
        if steps.iter().any(|step| is_current(step) && is_pending(step)) {
            left.retain(|step| !is_current(step) || is_pending(step));
        }
        for step in &left {
            self.set(step, &[("outcome", PENDING), ("seconds", "-"), ("commit", revision)]);
        }
        self.save().map(|()| left)
    }

    pub fn finish(&mut self, step: &str, revision: &str, has_passed: bool, seconds: u64) -> Result<()> {
        self.set(step, &[("seconds", &seconds.to_string()), ("commit", revision)]);
        if has_passed {
            self.set(step, &[("outcome", PASSED), ("last passed", revision)]);
        } else {
            self.set(step, &[("outcome", FAILED)]);
        }
        self.save()
    }

    pub fn have_passed(&self, steps: &[&str]) -> bool {
        steps.iter().all(|step| self.cell(step, "outcome") == PASSED)
    }

    pub fn rows(&self, steps: &[&str]) -> Vec<Vec<String>> {
        let row = |step: &&str| {
            let cells = HEAD[1..].iter().map(|column| self.cell(step, column));
            [*step].into_iter().chain(cells).map(str::to_owned).collect()
        };
        steps.iter().map(row).collect()
    }

    fn cell(&self, step: &str, column: &str) -> &str {
        self.steps.get(step).and_then(|cells| cells.get(column)?.as_str()).unwrap_or("-")
    }

    fn set(&mut self, step: &str, cells: &[(&str, &str)]) {
        let cells = cells.iter().map(|&(column, text)| (column.to_owned(), text.into()));
        self.steps.entry(step.to_owned()).or_default().extend(cells);
    }

    /// A kill must not leave half of the file.
    fn save(&self) -> Result<()> {
        let draft = self.file.with_extension("new");
        fs::write(&draft, serde_json::to_string_pretty(&self.steps)?)?;
        Ok(fs::rename(draft, &self.file)?)
    }
}

#[cfg(test)]
mod tests {
    use celeriac_testkit::TempDir;

    use super::*;

    const STEPS: [&str; 3] = ["good", "bad", "late"];

    /// The record after a run of the revision `one` that ended in its last step.
    fn interrupted(folder: &TempDir) -> Record {
        let mut record = Record::open(folder.path()).unwrap();
        assert_eq!(record.begin(&STEPS, "one").unwrap(), STEPS);
        record.finish("good", "one", true, 1).unwrap();
        record.finish("bad", "one", false, 2).unwrap();
        Record::open(folder.path()).unwrap()
    }

    #[test]
    fn a_resumed_run_keeps_its_failure_and_the_next_one_starts_anew() {
        let folder = TempDir::new();
        let mut record = interrupted(&folder);
        assert_eq!(record.begin(&STEPS, "one").unwrap(), ["late"]);
        record.finish("late", "one", true, 3).unwrap();
        assert!(!record.have_passed(&STEPS) && record.have_passed(&["good", "late"]));
        assert_eq!(record.begin(&STEPS, "one").unwrap(), STEPS);
    }

    #[test]
    fn a_single_step_may_run_before_the_others_resume() {
        let folder = TempDir::new();
        let mut record = interrupted(&folder);
        assert_eq!(record.begin(&["bad"], "one").unwrap(), ["bad"]);
        record.finish("bad", "one", true, 2).unwrap();
        assert_eq!(record.begin(&STEPS, "one").unwrap(), ["late"]);
    }

    #[test]
    fn another_revision_runs_all_steps_and_shows_where_they_last_passed() {
        let folder = TempDir::new();
        let mut record = interrupted(&folder);
        assert_eq!(record.begin(&STEPS, "two").unwrap(), STEPS);
        record.finish("good", "two", false, 4).unwrap();
        assert_eq!(
            record.rows(&["good", "bad"]),
            [["good", "FAILED", "4", "two", "one"], ["bad", "pending", "-", "two", "-"]]
        );
    }
}
