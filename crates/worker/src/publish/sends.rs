//! Counts the tasks that this process sends. `acks/rerun.rs` says why that matters.
//!
//! A task may send from any thread and by any producer, so a message counts for all tasks that run.

use std::sync::atomic::{AtomicU32, Ordering};

static COUNT: AtomicU32 = AtomicU32::new(0);

pub(super) fn add() {
    COUNT.fetch_add(1, Ordering::Relaxed);
}

pub(crate) fn count() -> u32 {
    COUNT.load(Ordering::Relaxed)
}
