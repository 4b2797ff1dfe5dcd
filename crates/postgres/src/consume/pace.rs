//! When a consumer polls a queue next. Polling alone finds every message. A *wakeup*, which is a `NOTIFY` or a send of
//! this process, only ends a pause early.
//!
//! | the last poll has found | the pause after it |
//! |---|---|
//! | as many messages as there was room for | none |
//! | fewer tasks | [`SHORT_PAUSE`], or [`FIRST_PAUSE`] for a consumer that gets no notifications |
//! | transient messages, such as heartbeats | [`SHORT_PAUSE`]; a longer pause stays if a wakeup has announced them |
//! | nothing | twice the last one if that was below [`SHORT_PAUSE`], and else the longest |
//!
//! The poll comes sooner after a wakeup, at the end of a notification's *quiet time*, in which senders notify nobody, and when
//! the server expects more. `python/celeriac/postgres/pace.py` has these rules too, and both pass `tests/pace.txt`.

use std::time::{Duration, Instant};

/// The pause after a subscription, and without notifications after a task. It doubles with each empty poll.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The pause after other deliveries. Heartbeats cause no notification, so watchers get them at this interval.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause with notifications, and without. `celery inspect` waits a second for its answers.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_UNNOTIFIED_PAUSE: Duration = Duration::from_millis(500);

/// What a poll has found in a queue.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Found {
    /// As much as there was room for, so there may be more.
    Enough,
    /// Stored messages, such as tasks.
    Rows,
    TransientMessages,
    Nothing,
}

#[derive(Debug)]
pub(super) struct Pace {
    due: Instant,
    /// The end of the quiet time of the last notification, if that is still ahead.
    unnotified_until: Option<Instant>,
    pause: Duration,
    /// Whether a wakeup has come since the last poll.
    is_woken: bool,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        // The first empty poll doubles this pause to `FIRST_PAUSE`.
        Pace { due: now, unnotified_until: None, pause: FIRST_PAUSE / 2, is_woken: false }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Whether a poll for another queue looks into this one too, so that the timers of idle queues stay together.
    pub(super) fn goes_along(&self, now: Instant) -> bool {
        now + self.pause / 2 >= self.due
    }

    /// A message has arrived. For the time `quiet`, further ones come without a notification.
    pub(super) fn wake(&mut self, now: Instant, quiet: Duration) {
        self.due = now;
        self.is_woken = true;
        if !quiet.is_zero() {
            self.unnotified_until = Some(now + quiet.min(LONGEST_PAUSE));
        }
    }

    /// Plans the next poll after one that began at `asked`. `wait` is the time after which the server expects more
    /// messages, and `listens` says whether the consumer gets notifications.
    pub(super) fn polled(&mut self, asked: Instant, found: Found, wait: Option<Duration>, listens: bool) {
        self.unnotified_until.take_if(|until| *until <= asked);
        let was_woken = std::mem::take(&mut self.is_woken);
        self.pause = match found {
            Found::Enough | Found::Rows if !listens => FIRST_PAUSE,
            Found::TransientMessages if was_woken => self.pause.max(SHORT_PAUSE),
            Found::Nothing if self.pause < SHORT_PAUSE => 2 * self.pause,
            Found::Nothing if listens => LONGEST_PAUSE,
            Found::Nothing => LONGEST_UNNOTIFIED_PAUSE,
            _ => SHORT_PAUSE,
        };
        let pause =
            if found == Found::Enough { Duration::ZERO } else { self.pause.min(wait.unwrap_or(self.pause)) };
        self.due = self.unnotified_until.map_or(asked + pause, |until| until.min(asked + pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Python's pace passes the same file.
    #[test]
    fn it_follows_the_shared_cases() {
        let (start, millis) = (Instant::now(), |text: &str| text.parse().ok().map(Duration::from_millis));
        let mut pace = Pace::new(start);
        for line in include_str!("../../tests/pace.txt")
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let [time, step, argument, listens, due] = Vec::from_iter(line.split_whitespace())[..] else {
                panic!("{line}")
            };
            let (now, argument, listens) =
                (start + millis(time).unwrap(), millis(argument), listens == "yes");
            match step {
                "new" => pace = Pace::new(now),
                "wake" => pace.wake(now, argument.unwrap_or_default()),
                "enough" => pace.polled(now, Found::Enough, argument, listens),
                "rows" => pace.polled(now, Found::Rows, argument, listens),
                "transient_messages" => pace.polled(now, Found::TransientMessages, argument, listens),
                _ => pace.polled(now, Found::Nothing, argument, listens),
            }
            assert_eq!(Some(pace.due() - start), millis(due), "{line}");
        }
    }
}
