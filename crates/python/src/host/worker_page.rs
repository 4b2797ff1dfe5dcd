//! A few numbers that the messenger shares with all processes of the app (`python/celeriac/messenger/worker_page.py`).

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::io::{pread, pwrite};
use rustix::time::{ClockId, clock_gettime};

use super::page::Page;

/// So many results in a row that are not stored are no longer the fault of one task.
const MANY_DROPS: u64 = 3;
/// For so long a dropped result counts. A worker without further results cannot show that the store works again.
const RECENT: Duration = Duration::from_secs(60);

pub(crate) struct WorkerPage(Page);

impl WorkerPage {
    pub(super) fn new() -> io::Result<Self> {
        Page::new().map(WorkerPage)
    }

    /// Has each of the app's connections to Redis ask for its server's role before its next command.
    pub(crate) fn doubt_connections(&self) {
        // Without it, they still notice a replica by its first refusal.
        let _ = pwrite(&self.0, &now().to_ne_bytes(), 0);
    }

    /// See [`ChildProcesses::dropping_results`](celeriac_worker::ChildProcesses::dropping_results).
    pub(super) fn dropping_results(&self) -> Option<Duration> {
        let mut bytes = [[0; 8]; 5];
        pread(&self.0, bytes.as_flattened_mut(), 0).ok()?;
        let [_doubted, drops, dropped, _task, refused] = bytes.map(u64::from_ne_bytes);
        let until = |end: u64, start| Duration::from_nanos(end.saturating_sub(start));
        let refused_for = if refused == 0 { Duration::ZERO } else { until(dropped, refused) };
        (drops >= MANY_DROPS && until(now(), dropped) < RECENT).then_some(refused_for)
    }
}

impl AsFd for WorkerPage {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Python's `monotonic_ns`.
fn now() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}
