//! Reaps orphaned processes when a Rust program is process 1 of a container.
//!
//! The kernel gives orphans to the main thread, while a process that a task starts belongs to the task's thread.
//! The main thread waits for its own children only, so tasks still get their exit codes.

use std::thread::{self, Thread};
use std::time::Duration;

use rustix::process::{WaitId, WaitIdOptions, waitid};
use tokio::signal::unix::{SignalKind, signal};

/// The longest time between two rounds of reaping, because a task may have replaced the handler of SIGCHLD.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// `__WNOTHREAD` of wait(2), for which rustix has no name.
const THIS_THREAD: WaitIdOptions = WaitIdOptions::from_bits_retain(0x2000_0000);
const ENDED: WaitIdOptions = WaitIdOptions::EXITED.union(WaitIdOptions::NOHANG).union(THIS_THREAD);

/// Whether this thread has to reap: it is in process 1, and has no children yet.
pub(super) fn are_ours() -> bool {
    // `waitid` fails if there is no child. A program that has started processes before may still want their exit codes.
    std::process::id() == 1 && waitid(WaitId::All, ENDED | WaitIdOptions::NOWAIT).is_err()
}

/// Wakes the thread that reaps whenever a child has ended.
pub(super) async fn report_to(reaper: Thread) {
    let Ok(mut ends) = signal(SignalKind::child()) else { return };
    while ends.recv().await.is_some() {
        reaper.unpark();
    }
}

/// Reaps the children of this thread whenever it is unparked, until `is_done`.
pub(super) fn reap_until(is_done: impl Fn() -> bool) {
    while !is_done() {
        while let Ok(Some(_)) = waitid(WaitId::All, ENDED) {}
        thread::park_timeout(LONGEST_PAUSE);
    }
}
