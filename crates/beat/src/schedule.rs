//! The kinds of schedules, and the times at which each is due.

use std::fmt;
use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

use crate::cron::Cron;
use crate::error::ScheduleError;
use crate::time::{Time, micros};

/// The most missed runs of a crontab that are counted after an outage, because finding each run takes a search.
const MAX_COUNTED: usize = 1000;

/// When a periodic task is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Schedule {
    /// This many microseconds after the last run was due, however late that was sent.
    Every(i64),
    /// At the times of a crontab.
    Cron(Cron),
    /// A custom schedule of the app, which is due when [`Sender::ask`](crate::Sender::ask) says so. The text names it.
    External(String),
    /// An invalid schedule, which is never due. The text is the reason.
    Broken(String),
}

impl Schedule {
    /// An interval.
    ///
    /// # Errors
    /// When it is shorter than a millisecond.
    pub fn every(interval: Duration) -> Result<Self, ScheduleError> {
        match interval < Duration::from_millis(1) {
            true => Err(ScheduleError::new("every", "expected an interval of at least 1ms")),
            false => Ok(Schedule::Every(micros(interval))),
        }
    }

    /// Reads an interval such as `30s`, `5m`, `1h30m` or `2 days`. A day has 24 hours.
    ///
    /// # Errors
    /// When it is not an interval, or too short.
    pub fn parse_every(text: &str) -> Result<Self, ScheduleError> {
        let span =
            text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
        let wrong = || {
            ScheduleError::new(
                "every",
                format!("expected an interval such as 30s, 5m, 1h30m or 2d, not {text:?}"),
            )
        };
        Schedule::every(span.ok().and_then(|span| span.try_into().ok()).ok_or_else(wrong)?)
    }

    /// The first run after a time, if this crate can tell.
    pub(crate) fn next_after(&self, after: Time) -> Option<Time> {
        match self {
            Schedule::Every(interval) => after.checked_add(*interval),
            Schedule::Cron(cron) => cron.next_after(after),
            Schedule::External(_) | Schedule::Broken(_) => None,
        }
    }

    /// Skips the runs after `after` and up to `until`. Returns their number, and the time from which the next run is
    /// calculated. For an interval, that is the last skipped run, so that the runs keep their rhythm.
    pub(crate) fn pass(&self, after: Time, until: Time) -> (u64, Time) {
        if let Schedule::Every(interval) = self {
            let count = until.saturating_sub(after).max(0) / interval;
            return (count.unsigned_abs(), after.saturating_add(count * interval));
        }
        let runs = std::iter::successors(self.next_after(after), |last| self.next_after(*last));
        (runs.take_while(|run| *run <= until).take(MAX_COUNTED).count() as u64, until.max(after))
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Schedule::Every(interval) => write!(f, "every {:#}", SignedDuration::from_micros(*interval)),
            Schedule::Cron(cron) => cron.fmt(f),
            Schedule::External(text) => f.write_str(text),
            Schedule::Broken(_) => f.write_str("invalid"),
        }
    }
}
