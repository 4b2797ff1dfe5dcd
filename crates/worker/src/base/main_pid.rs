//! The process id that a worker shows in events, statistics, its log and its pidfile.

use std::sync::OnceLock;

static OTHER: OnceLock<u32> = OnceLock::new();

/// The id of the process that an operator sends signals to.
pub fn get() -> u32 {
    OTHER.get().copied().unwrap_or_else(std::process::id)
}

/// Declares that this process works for another one: the main process of a Python app. Only the first call counts.
pub fn set(pid: u32) {
    let _ = OTHER.set(pid);
}
