//! When a task runs again after a lost acknowledgement.
//!
//! Celery always runs it again. That also repairs what the same fault has done to the first run, so a worker may skip the
//! second one only if the first is beyond doubt. This is known at the end of the run, long after an early acknowledgement.

use std::sync::Arc;

use super::session::SessionAcks;

/// Why a task may need its second delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// It has not ended yet.
    Running,
    /// It has failed, or a message or its result is not confirmed.
    Outcome,
    /// The server may come back without its last seconds, and so without the task's messages or its result.
    Rollback,
}

/// The acknowledgement of a task that has not ended yet.
pub(crate) struct Acknowledgement {
    /// Its session and its tag, if the message has come from the broker.
    pub(super) delivery: Option<(Arc<SessionAcks>, u64)>,
    /// Whether its connection was lost before it was made.
    pub was_void: bool,
}

impl Acknowledgement {
    /// Whether its connection is lost by now.
    pub(crate) fn may_be_lost(&self) -> bool {
        self.was_void || self.delivery.as_ref().is_some_and(|(acks, _)| acks.is_void())
    }

    pub(crate) fn may_roll_back(&self) -> bool {
        self.delivery.as_ref().is_some_and(|(acks, _)| acks.may_roll_back)
    }

    /// Tells a transport that carries acknowledgements to its next connection whether this one counts.
    pub(crate) fn conclude(self, doubt: Option<Doubt>) {
        if let Some((acks, tag)) = self.delivery {
            acks.tags().conclude(tag, doubt);
        }
    }
}
