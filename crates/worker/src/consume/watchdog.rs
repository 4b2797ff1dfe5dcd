//! Notices when the broker delivers nothing although the queues have messages (Celery's workers are known for
//! that after a reconnect).
//!
//! The delivery loop calls [`Watchdog::check`] after each minute without an event, unless the worker holds tasks
//! that can run. Every check that finds waiting messages is logged, and the worker is in the state Stalled
//! meanwhile (`shared/lifecycle.rs`).
//!
//! When two checks in a row find waiting messages, the worker connects again, unless it holds tasks that wait for
//! their ETA. If that does not help, it does not repeat it: another consumer may have the queue to itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_broker::Error;

use crate::shared::lifecycle::Lifecycle;

/// The time without an event after which the queues are checked.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Watchdog {
    lifecycle: Arc<Lifecycle>,
    /// Whether the last check has found waiting messages.
    is_stalled: bool,
    /// Whether the worker has connected again for that, and has received nothing since. It outlives
    /// connections.
    has_reconnected: Arc<AtomicBool>,
}

impl Watchdog {
    pub(super) fn new(lifecycle: Arc<Lifecycle>, has_reconnected: Arc<AtomicBool>) -> Self {
        Watchdog { lifecycle, is_stalled: false, has_reconnected }
    }

    pub(super) fn delivered(&mut self) {
        self.recover();
        self.has_reconnected.store(false, Ordering::Relaxed);
    }

    /// Checks the lengths of the consumed queues while the worker holds no task, or only tasks that wait for their
    /// ETA. With these it does not reconnect: all of them would have to be delivered again.
    ///
    /// # Errors
    /// [`Error::Lost`] when a new connection may help.
    pub(super) fn check(&mut self, queues: &[(String, u64)], may_reconnect: bool) -> Result<(), Error> {
        let ready: u64 = queues.iter().map(|(_, ready)| ready).sum();
        if ready == 0 {
            self.recover();
            return Ok(());
        }
        let was_stalled = std::mem::replace(&mut self.is_stalled, true);
        self.lifecycle.stall();
        let reconnects = was_stalled && may_reconnect && !self.has_reconnected.swap(true, Ordering::Relaxed);
        let consequence = match (reconnects, self.has_reconnected.load(Ordering::Relaxed)) {
            (true, _) => "connecting again",
            (false, true) => {
                "reconnecting did not help; another consumer may have exclusive use of the queue"
            }
            (false, false) => "checking again in a minute",
        };
        let observed = format!(
            "Nothing was delivered for {} s although messages are waiting ({}): {consequence}",
            INTERVAL.as_secs(),
            describe(queues)
        );
        // Repeats are not warnings: a worker that is the standby of a single active consumer finds the same every
        // minute.
        match reconnects || !was_stalled {
            true => tracing::warn!("{observed}"),
            false => tracing::info!("{observed}"),
        }
        if reconnects {
            return Err(Error::Lost(format!("nothing is delivered although {ready} messages are waiting")));
        }
        Ok(())
    }

    fn recover(&mut self) {
        if std::mem::take(&mut self.is_stalled) {
            self.lifecycle.resume();
        }
    }
}

/// The queues with messages: `celery: 3, mail: 1`.
fn describe(queues: &[(String, u64)]) -> String {
    let ready = queues.iter().filter(|(_, ready)| *ready > 0);
    ready.map(|(name, ready)| format!("{name}: {ready}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watchdog(has_reconnected: &Arc<AtomicBool>) -> Watchdog {
        Watchdog::new(Arc::default(), has_reconnected.clone())
    }

    #[tokio::test]
    async fn it_reconnects_after_two_checks_and_only_once_until_a_delivery() {
        let (reconnected, waiting) = (Arc::default(), [("celery".to_owned(), 3), ("mail".to_owned(), 0)]);
        let mut first = watchdog(&reconnected);
        assert_eq!(first.check(&waiting, true), Ok(()));
        assert!(first.check(&waiting, true).is_err());
        let mut second = watchdog(&reconnected);
        for _ in 0..3 {
            assert_eq!(second.check(&waiting, true), Ok(()));
        }
        second.delivered();
        assert_eq!(second.check(&waiting, true), Ok(()));
        assert!(second.check(&waiting, true).is_err());
    }

    #[tokio::test]
    async fn it_only_logs_while_tasks_wait_for_their_eta() {
        let mut watchdog = watchdog(&Arc::default());
        for _ in 0..3 {
            assert_eq!(watchdog.check(&[("celery".to_owned(), 3)], false), Ok(()));
        }
        assert!(watchdog.is_stalled && watchdog.check(&[("celery".to_owned(), 3)], true).is_err());
    }

    #[tokio::test]
    async fn empty_queues_are_no_reason_to_reconnect() {
        let (reconnected, waiting) = (Arc::default(), [("celery".to_owned(), 1)]);
        let mut watchdog = watchdog(&reconnected);
        for _ in 0..3 {
            assert_eq!(watchdog.check(&waiting, true), Ok(()));
            assert_eq!(watchdog.check(&[("celery".to_owned(), 0)], true), Ok(()));
        }
    }

    #[test]
    fn a_log_line_names_the_queues_with_messages() {
        let queues = [("a", 2), ("b", 0), ("c", 1)].map(|(name, ready)| (name.to_owned(), ready));
        assert_eq!(describe(&queues), "a: 2, c: 1");
    }
}
