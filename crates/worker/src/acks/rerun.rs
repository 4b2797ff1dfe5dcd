//! Why a task runs again after a lost acknowledgement. `request/ending.rs` decides when.
//!
//! Celery always runs it again. That also repairs what the same fault has done to the first run, so a worker may skip the
//! second one only if the first is beyond doubt. This is known at the end of the run, long after an early acknowledgement.

/// Why a task may need its second delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RerunReason {
    /// It has not ended yet.
    Running,
    /// It has no outcome, or a message or its result is not confirmed.
    Outcome,
    /// It has failed, perhaps for the same fault.
    Failure,
    /// The server may come back without its last seconds, and so without the task's messages or its result.
    Rollback,
}
