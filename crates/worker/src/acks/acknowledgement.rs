//! An acknowledgement that stays open until its task has ended: only then is it known whether a second run is needless.

use std::sync::Arc;

use super::rerun::RerunReason;
use super::session::SessionAcks;

/// The acknowledgement of a task that has not ended yet.
pub(crate) struct Acknowledgement {
    /// Its session and its tag, if the message has come from the broker.
    pub(super) delivery: Option<(Arc<SessionAcks>, u64)>,
    /// Whether its connection was lost before it was made.
    pub was_void: bool,
}

impl Acknowledgement {
    /// Whether its connection is lost by now, so that the broker may not have got it.
    pub(crate) fn may_be_lost(&self) -> bool {
        self.was_void || self.delivery.as_ref().is_some_and(|(acks, _)| acks.is_void())
    }

    pub(crate) fn may_roll_back(&self) -> bool {
        self.delivery.as_ref().is_some_and(|(acks, _)| acks.may_roll_back)
    }

    /// Tells a transport that carries acknowledgements to its next connection whether this one counts.
    pub(crate) fn conclude(self, rerun_reason: Option<RerunReason>) {
        if let Some((acks, tag)) = self.delivery {
            acks.tags().conclude(tag, rerun_reason);
        }
    }
}
