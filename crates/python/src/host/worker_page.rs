//! A few numbers that the messenger shares with all processes of the app (`python/celeriac/messenger/worker_page.py`).
//!
//! Each has 8 bytes, and times are in nanoseconds of the monotonic clock. The messenger writes the first: when a server may
//! last have failed over. The app writes the others, which count the results that it has dropped because the store failed.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::io::{pread, pwrite};

use super::page::{Page, monotonic_ns};

/// This many dropped results in a row point to the store, and not to one task.
const MANY_DROPS: u64 = 3;
/// How long a dropped result counts. A worker without further results cannot show that the store works again.
const RECENT: Duration = Duration::from_secs(60);

pub(crate) struct WorkerPage(Page);

impl WorkerPage {
    pub(super) fn new() -> io::Result<Self> {
        Page::new().map(WorkerPage)
    }

    /// Notes a possible failover. Each of the app's Redis connections then checks before its next command that its
    /// server is still the primary.
    pub(crate) fn doubt_connections(&self) {
        // If this write fails, a connection still notices a replica when that refuses a command.
        let _ = pwrite(&self.0, &monotonic_ns().to_ne_bytes(), 0);
    }

    /// For the health checks: `Some` while the app keeps dropping results, with the time for which the store has
    /// refused them. That time is zero if a restart would not help, for example because the store is away.
    pub(super) fn dropping_results(&self) -> Option<Duration> {
        let mut bytes = [[0; 8]; 5];
        pread(&self.0, bytes.as_flattened_mut(), 0).ok()?;
        let [_doubted_at, drops, last_drop_at, _task, refused_since] = bytes.map(u64::from_ne_bytes);
        let until = |end: u64, start| Duration::from_nanos(end.saturating_sub(start));
        let refused_for =
            if refused_since == 0 { Duration::ZERO } else { until(last_drop_at, refused_since) };
        (drops >= MANY_DROPS && until(monotonic_ns(), last_drop_at) < RECENT).then_some(refused_for)
    }
}

impl AsFd for WorkerPage {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
