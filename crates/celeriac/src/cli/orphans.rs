//! Reaps orphaned processes when a Rust program is process 1 of a container.
//!
//! The kernel gives orphans to the main thread, while a process that a task starts belongs to the task's thread.
//! The main thread waits for its own children only, so tasks still get their exit codes.

use std::thread;
use std::time::Duration;

use rustix::process::{WaitId, WaitIdOptions, waitid};

const INTERVAL: Duration = Duration::from_millis(100);
/// `__WNOTHREAD` of wait(2), for which rustix has no name.
const THIS_THREAD: WaitIdOptions = WaitIdOptions::from_bits_retain(0x2000_0000);

/// Reaps the children of this thread until `is_done`. Returns at once unless this is process 1.
pub(super) fn reap_until(is_done: impl Fn() -> bool) {
    let ended = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | THIS_THREAD;
    // A program that has started processes before its worker may still want their exit codes.
    let has_children = || waitid(WaitId::All, ended | WaitIdOptions::NOWAIT).is_ok();
    if std::process::id() != 1 || has_children() {
        return;
    }
    while !is_done() {
        while let Ok(Some(_)) = waitid(WaitId::All, ended) {}
        thread::sleep(INTERVAL);
    }
}
