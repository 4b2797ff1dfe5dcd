//! When a queue is polled next. Polling alone is right, and a notification only ends a pause early.

use std::time::{Duration, Instant};

/// The pause after a subscription, and without notifications after a task. It doubles with each empty poll.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The pause after other deliveries. Heartbeats notify nobody, so this is the pace of their watchers.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause with notifications, and without. `celery inspect` waits a second for its answers.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_UNNOTIFIED_PAUSE: Duration = Duration::from_millis(500);

/// What a poll has found in a queue.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Found {
    /// As much as there was room for, so there may be more.
    Enough,
    Rows,
    TransientMessages,
    Nothing,
}

#[derive(Debug)]
pub(super) struct Pace {
    due: Instant,
    /// The end of the time in which senders have notified nobody.
    unnotified_until: Option<Instant>,
    pause: Duration,
}

impl Pace {
    pub fn new(now: Instant) -> Self {
        Pace { due: now, unnotified_until: None, pause: FIRST_PAUSE / 2 }
    }

    pub fn due(&self) -> Instant {
        self.due
    }

    /// A message has arrived. For the time `quiet`, further ones come without a notification.
    pub fn wake(&mut self, now: Instant, quiet: Duration) {
        self.due = now;
        if !quiet.is_zero() {
            self.unnotified_until = Some(now + quiet.min(LONGEST_PAUSE));
        }
    }

    /// A poll that began at `asked` has ended. After `wait`, the server has more.
    pub fn polled(&mut self, asked: Instant, found: Found, wait: Option<Duration>, listens: bool) {
        self.unnotified_until.take_if(|until| *until <= asked);
        self.pause = match found {
            Found::Enough | Found::Rows if !listens => FIRST_PAUSE,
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
