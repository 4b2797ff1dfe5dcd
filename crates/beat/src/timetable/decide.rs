//! What becomes of an entry (a periodic task) when it is due: it is sent, sent once for several runs, or skipped.
//! An external schedule is a custom one of the app, whose times only the app can calculate.
//!
//! | the run | what happens |
//! |---|---|
//! | was requested by an operator | it is sent, even during a pause |
//! | falls into a pause | it is skipped, and does not count as missed |
//! | is timely, see [`GRACE`] | it is sent |
//! | is later, and the scheduler catches up | one task is sent for all missed runs |
//! | is later otherwise | it is skipped, and counts as missed |

use crate::entry::task_id;
use crate::rows::Record;
use crate::schedule::Schedule;
use crate::time::{SECOND, Time};

/// A run is timely if it is at most this late, and came due after this scheduler started. That covers a change of the
/// leader and a restart of the broker. All other runs are missed.
const GRACE: i64 = 60 * SECOND;

/// The settings of a scheduler. Durations are in microseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// Whether missed runs are sent once, or not at all.
    pub catches_up: bool,
    /// How late the run of a crontab may be (`beat_cron_starting_deadline`).
    pub cron_deadline: Option<i64>,
    /// The longest pause between two questions to an external schedule (`beat_max_loop_interval`).
    pub max_interval: i64,
}

impl Default for Rules {
    fn default() -> Self {
        Rules { catches_up: true, cron_deadline: None, max_interval: 300 * SECOND }
    }
}

/// The answer of an external schedule. Durations are in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Answer {
    /// For how long it has been due; `None` if it is not due.
    pub overdue: Option<i64>,
    /// When to ask again.
    pub next_in: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Send a task together with the record.
    Send { task_id: String, due: Time },
    /// Ask the external schedule, with the time of the last run.
    Ask(Time),
    /// Store the record.
    Store,
}

/// What to do for an entry, and its record afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    /// The index of the entry.
    pub entry: usize,
    pub action: Action,
    pub record: Record,
    /// The number of missed runs for which no task is sent.
    pub missed: u64,
    /// When the external schedule that has answered is asked next.
    pub ask_at: Option<Time>,
}

/// All that decides the next step of an entry.
pub(super) struct Decision<'a> {
    pub entry: usize,
    pub id: &'a str,
    pub schedule: &'a Schedule,
    pub record: Record,
    /// Whether another running scheduler defines this entry differently. It is only copied into the record.
    pub has_rival: bool,
    pub rules: &'a Rules,
    pub started: Time,
    pub now: Time,
}

impl Decision<'_> {
    /// Applies the table above. `record.after` is the time up to which all runs are sent or skipped, and
    /// `schedule.pass` counts the runs between two times, and also returns the next `after`.
    pub(super) fn when_due(mut self) -> Step {
        let (after, now) = (self.record.after, self.now);
        if let Some(requested) = self.record.requested.take() {
            let task_id = task_id(self.id, "requested", requested);
            return self.send(task_id, requested.min(now), 0);
        }
        let Some(due) = self.schedule.next_after(after) else {
            return Step { action: Action::Ask(after), ..self.unchanged() };
        };
        let deadline = self.rules.cron_deadline.filter(|_| matches!(self.schedule, Schedule::Cron(_)));
        // Runs before `oldest` are past the crontab's deadline, and are not even caught up.
        let oldest = deadline.map_or(Time::MIN, |deadline| now.saturating_sub(deadline.max(SECOND)));
        let timely = self.first_timely().max(oldest);
        let has_run_within_deadline = || due >= oldest || self.schedule.pass(oldest - 1, now).0 > 0;
        let task_id = task_id(self.id, "due", due);
        if due > now {
            self.unchanged()
        } else if self.record.paused {
            let (_, after) = self.schedule.pass(after, now);
            self.advance(after).unchanged()
        } else if due >= timely {
            self.advance(due).send(task_id, due, 0)
        } else if self.rules.catches_up && has_run_within_deadline() {
            // As in Celery, an interval starts anew.
            let (count, _) = self.schedule.pass(after, now);
            self.advance(now).send(task_id, due, count.saturating_sub(1))
        } else {
            let (count, after) = self.schedule.pass(after, (timely - 1).min(now));
            self.advance(after).skip(count)
        }
    }

    /// The same decision for an external schedule that has answered.
    pub(super) fn when_answered(mut self, answer: Answer) -> Step {
        self.record.next = self.now.checked_add(answer.next_in);
        let Some(overdue) = answer.overdue else {
            self.record.error = None;
            return self.unchanged();
        };
        // The id comes from the time of the last run, since each scheduler would calculate another due time.
        let task_id = task_id(self.id, "after", self.record.after);
        let due = self.now.saturating_sub(overdue);
        self.record.after = self.now;
        match self.record.paused {
            true => self.unchanged(),
            false if self.rules.catches_up || due >= self.first_timely() => self.send(task_id, due, 0),
            false => self.skip(1),
        }
    }

    pub(super) fn unchanged(self) -> Step {
        self.skip(0)
    }

    /// The earliest due time that still counts as timely.
    fn first_timely(&self) -> Time {
        self.started.min(self.now).max(self.now - GRACE)
    }

    fn advance(mut self, after: Time) -> Self {
        (self.record.after, self.record.next) = (after, self.schedule.next_after(after));
        self
    }

    fn skip(mut self, missed: u64) -> Step {
        self.record.missed = self.record.missed.saturating_add(missed);
        Step { entry: self.entry, action: Action::Store, record: self.record, missed, ask_at: None }
    }

    fn send(mut self, task_id: String, due: Time, missed: u64) -> Step {
        let record = &mut self.record;
        (record.last, record.late) = (Some(self.now), self.now.saturating_sub(due));
        record.has_rival = self.has_rival;
        (record.runs, record.error) = (record.runs.saturating_add(1), None);
        Step { action: Action::Send { task_id, due }, ..self.skip(missed) }
    }
}
