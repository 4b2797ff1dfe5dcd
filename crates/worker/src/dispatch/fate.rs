//! What becomes of a redelivered, late-acknowledged task once the judge has said what other workers have done with it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The longest delay of a recovery, as a multiple of the first.
const MAX_BACKOFF: f64 = 60.0;
/// With `celeriac_max_deliveries`, a task runs alone on its worker after so many deaths. That finds the task which
/// kills workers, and lets the others that ran beside it finish.
const ALONE_AFTER: u32 = 3;

/// What other workers have done with a redelivered task. The recovery log carries it between releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    /// So many workers have died while they ran it, as far as the log knows. These are its *deaths*.
    Deaths(u32),
    /// One may still run it.
    Running,
    /// One has run it to its end.
    Finished,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Fate {
    Run,
    /// It waits, because another worker may still run it.
    Wait,
    /// It is acknowledged without a run.
    Acknowledge,
    /// It goes back to its queue with at least this count of deaths.
    Postpone(u32),
    /// It fails after so many deaths.
    Fail(u32),
}

/// `celeriac_max_deliveries` and `celeriac_recovery_backoff`.
#[derive(Clone, Copy)]
pub(crate) struct Recovery {
    pub max_deliveries: Option<u32>,
    pub backoff: Duration,
}

impl Recovery {
    /// Decides by the judge's answer. `known` is the count of deaths in the task's message, and only a death beyond
    /// these matters.
    pub(crate) fn fate(self, answer: Answer, known: u32, is_last_attempt: bool) -> Fate {
        match answer {
            Answer::Running => Fate::Wait,
            Answer::Finished => Fate::Acknowledge,
            Answer::Deaths(deaths) if deaths <= known => Fate::Run,
            Answer::Deaths(deaths) if is_last_attempt => Fate::Fail(deaths),
            // Without a limit or a backoff, a count would have no use.
            Answer::Deaths(_) if self.max_deliveries.is_none() && self.backoff.is_zero() => Fate::Run,
            // A single death is forgiven, unless the limit is so low that it has to be counted.
            Answer::Deaths(1) if self.max_deliveries.is_none_or(|limit| limit > 2) => Fate::Run,
            Answer::Deaths(deaths) => Fate::Postpone(deaths),
        }
    }

    /// Whether a task with so many deaths runs alone. With a low limit, its last attempt does.
    pub(crate) fn is_alone(self, deaths: u32) -> bool {
        self.max_deliveries.is_some_and(|limit| deaths >= ALONE_AFTER.min(limit.saturating_sub(1)))
    }

    /// The delay after this many deaths: none after one, `backoff` after two, and then twice as long each time.
    /// `chance`, from 0 to 1, adds up to a quarter, which separates the tasks that have died together.
    pub(crate) fn delay(self, deaths: u32, chance: f64) -> Duration {
        let Some(doublings) = deaths.checked_sub(2) else { return Duration::ZERO };
        // Dividing by 1.25 leaves room for that quarter.
        let factor = 2f64.powi(doublings.min(16).cast_signed()).min(MAX_BACKOFF / 1.25);
        self.backoff.mul_f64(factor * (1.0 + chance / 4.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_recovery_is_prompt_and_further_ones_take_a_minute_to_an_hour() {
        let recovery = Recovery { max_deliveries: None, backoff: Duration::from_secs(60) };
        let seconds = |deaths, chance| recovery.delay(deaths, chance).as_secs();
        assert_eq!([1, 2, 3, 4].map(|deaths| seconds(deaths, 0.0)), [0, 60, 120, 240]);
        assert_eq!([seconds(2, 1.0), seconds(u32::MAX, 0.0), seconds(u32::MAX, 1.0)], [75, 2880, 3600]);
    }

    #[test]
    fn a_task_runs_alone_only_with_a_limit() {
        let first_alone = |max_deliveries| {
            (1..99).find(|deaths| Recovery { max_deliveries, backoff: Duration::ZERO }.is_alone(*deaths))
        };
        assert_eq!([None, Some(3), Some(9)].map(first_alone), [None, Some(2), Some(3)]);
    }
}
