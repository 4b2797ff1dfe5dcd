//! The states of a starting worker that asks the others for their revoked ids. No I/O.
//!
//! A *beat* is the leader's heartbeat, and a *page* is one message of an answer. A *greeter* is another starting worker
//! that has found no leader: it asks all workers, and then leads. The caller in `watchers.rs` *looks* at the phase
//! after each wait, which resets the phase.

/// The evidence that a worker has received a question, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster::mingle) enum Reach {
    /// The broker has found no receiver.
    Nobody,
    /// The broker reports a receiver even for messages to nobody, so its reports prove nothing.
    Unknown,
    /// The broker has reported a receiver.
    Reported,
    /// A worker has replied, with a page or with a beat for this worker alone.
    Proven,
}

/// Whom the worker waits for.
///
/// ```text
/// Searching ── a greeter announces itself ──▶ BehindGreeter ── the caller looks ──▶ Searching
///     │ the usual time for an answer ends
///     ▼
/// LeaderSilent ── a beat arrives ──▶ LeaderBusy ── the caller looks ──▶ LeaderSilent
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Any worker that answers.
    Searching,
    /// A greeter, which becomes the leader soon.
    BehindGreeter,
    /// An overdue leader that has sent no beat since the caller's last look.
    LeaderSilent,
    /// An overdue leader that still sends beats.
    LeaderBusy,
}

impl Phase {
    /// Whether the usual time for an answer has ended.
    pub(super) fn is_overdue(self) -> bool {
        matches!(self, Phase::LeaderSilent | Phase::LeaderBusy)
    }

    pub(super) fn after_beat(self) -> Self {
        if self.is_overdue() { Phase::LeaderBusy } else { self }
    }
}
