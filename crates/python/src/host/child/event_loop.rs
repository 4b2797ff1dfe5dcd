//! Follows whether the event loop of the pool `asyncio` runs, for the health checks and the log.
//!
//! Python reports each second that the loop has moved, or why it is stuck (`python/celeriac/pools/loop_watch.py`). This
//! process writes the log, because the task that blocks the loop may hold the lock of Python's logging.

use std::time::{Duration, Instant};

/// The loop counts as stalled after this long without progress. It must exceed the second between two reports.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A stall is logged at this many reports in a row. A process that was suspended sends none, and so is not blamed.
const LOG_AFTER: u64 = 10;
const SILENT: &str = "the event loop does not respond; C code may hold the GIL";

#[derive(Debug, Default)]
pub(crate) struct EventLoop {
    /// `None` in other pools.
    moved_at: Option<Instant>,
    reason: Option<String>,
    stuck_reports: u64,
}

impl EventLoop {
    pub(crate) fn moved(&mut self, now: Instant) {
        if self.stuck_reports >= LOG_AFTER {
            tracing::warn!("The event loop runs again");
        }
        *self = EventLoop { moved_at: Some(now), ..EventLoop::default() };
    }

    pub(crate) fn stuck(&mut self, reason: &str, stack: &str) {
        self.reason = Some(reason.to_owned());
        self.stuck_reports += 1;
        if self.stuck_reports == LOG_AFTER {
            tracing::warn!("Coroutines have been held up for {LOG_AFTER} s: {reason}{stack}");
        }
    }

    pub(crate) fn fault(&self, now: Instant) -> Option<String> {
        (now.duration_since(self.moved_at?) > STALL_TIMEOUT)
            .then(|| self.reason.as_deref().unwrap_or(SILENT).to_owned())
    }
}
