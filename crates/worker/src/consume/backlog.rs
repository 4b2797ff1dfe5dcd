//! Notices a backlog of messages whose tasks do not run now, such as a million countdowns: the worker may hold many of
//! them at once without keeping tasks from other workers.

use std::time::Duration;

use super::receive::Received;

/// The prefetch limit during a backlog.
pub(super) const PREFETCH: usize = 250;
/// A backlog is over when no message has arrived for this time.
pub(super) const IDLE: Duration = Duration::from_millis(100);
/// This many tasks in a row that wait for their ETA or their limits are a backlog. For fewer, a higher limit is not worth its cost: a new
/// consumer in the broker, and tasks that go back to their queue at its end.
const SCHEDULED: usize = 64;

/// Counts the last messages in a row whose tasks do not run now.
#[derive(Default)]
pub(super) struct Backlog(usize);

impl Backlog {
    pub(super) fn note(&mut self, received: &Received) {
        match received {
            // The broker has forgotten acknowledgements, probably thousands.
            Received::Repeated => self.0 = SCHEDULED,
            Received::Scheduled(..) | Received::Limited(_) => self.0 = self.0.saturating_add(1),
            Received::Ready(_) | Received::Discarded => self.0 = 0,
            Received::Ignored => {}
        }
    }

    pub(super) fn is_noticed(&self) -> bool {
        self.0 >= SCHEDULED
    }

    pub(super) fn end(&mut self) {
        self.0 = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_messages_are_a_backlog_until_another_one_arrives() {
        let mut backlog = Backlog::default();
        for (received, is_noticed) in [
            (Received::Ignored, false),
            (Received::Repeated, true),
            (Received::Ignored, true),
            (Received::Discarded, false),
        ] {
            backlog.note(&received);
            assert_eq!(backlog.is_noticed(), is_noticed);
        }
    }
}
