//! The kinds of trouble that a comparison of workers counts, and that the filter finds.

/// What can go wrong with a run. Its number is a bit in the column `marks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Trouble {
    /// The task has raised, its worker has died, or it was rejected and has not run again.
    Failures = 0,
    Retries = 1,
    /// Its task has started again, and not as a retry. The cause is usually with the first run.
    Repeats = 2,
}

impl Trouble {
    pub(crate) const ALL: [Trouble; 3] = [Trouble::Failures, Trouble::Retries, Trouble::Repeats];

    pub(crate) fn bit(self) -> u8 {
        1 << self as u8
    }

    /// The key of the filter that finds its tasks.
    pub(crate) fn key(self) -> &'static str {
        ["failed-on", "retried-on", "repeated-on"][self as usize]
    }
}
