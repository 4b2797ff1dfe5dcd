//! Plain data that all parts of the pool share.

use std::sync::Arc;
use std::time::Duration;

/// Identifies a job: positive, and never used again.
pub(crate) type Token = u64;
/// Identifies a child. It is never used again, unlike the child's slot.
pub(super) type ChildId = u64;

/// What the scheduler needs to know of a job.
pub(crate) struct Job {
    /// The task's name.
    pub name: Arc<str>,
    pub soft_limit: Option<Duration>,
    pub hard_limit: Option<Duration>,
}

/// Why a running job is interrupted. `interrupt.rs` does it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Interrupt {
    SoftLimit,
    HardLimit,
    /// It was revoked with `terminate`, by this signal.
    Terminate(i32),
}
