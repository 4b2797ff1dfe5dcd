//! How far a follower is in a roll call (`roll_call.rs`).

/// A follower's part in the roll call since the last beat.
#[derive(Debug, Default)]
pub(super) struct RollCall {
    pub(super) step: Step,
    /// The longest delay that this worker has waited a random part of, in seconds.
    pub(super) window: f64,
    /// The calls of others that this worker has answered.
    pub(super) answers: usize,
    /// The callers with a lower node id. Calls can cross, and with the same turn both callers would claim the term.
    pub(super) callers_ahead: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) enum Step {
    #[default]
    Idle,
    /// With the time when the probe was sent.
    Testing(f64),
    /// With the time of the next probe.
    Waiting(f64),
    /// It is this worker's turn.
    Due,
    Calling,
    /// Another follower calls.
    Passed,
    /// This worker has no reason to call, or could not lead.
    Skipped,
}

impl RollCall {
    pub(super) fn is_ours(&self) -> bool {
        self.step == Step::Calling
    }

    pub(super) fn is_anothers(&self) -> bool {
        self.step == Step::Passed
    }
}
