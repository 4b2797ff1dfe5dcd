//! When a late task runs again after a lost acknowledgement.
//!
//! Celery runs a late task again whose acknowledgement is lost. That also repairs what the same fault has done to the first
//! run, so a worker may skip the second one only if the first is beyond doubt. An early task never runs again.

/// Why a late task may need its second delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// It has failed, or has sent a message that no broker has confirmed.
    Outcome,
    /// The server may come back without its last seconds, and so without the task's messages or its result.
    Rollback,
}
