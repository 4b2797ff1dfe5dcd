//! The states of a task, with their stored numbers and their names.

use serde::{Deserialize, Serialize};

/// The state of a task. The numbers are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    #[default]
    Pending = 0,
    Received = 1,
    Started = 2,
    Retrying = 3,
    Succeeded = 4,
    Failed = 5,
    Revoked = 6,
    Rejected = 7,
    /// Its worker is gone or does not have it, and no event or result says how it has ended.
    Unknown = 8,
}

impl State {
    /// Each state with its name here and in Celery, in the order of their numbers.
    pub(crate) const ALL: [(State, &str, &str); 9] = [
        (State::Pending, "pending", "PENDING"),
        (State::Received, "received", "RECEIVED"),
        (State::Started, "started", "STARTED"),
        (State::Retrying, "retrying", "RETRY"),
        (State::Succeeded, "succeeded", "SUCCESS"),
        (State::Failed, "failed", "FAILURE"),
        (State::Revoked, "revoked", "REVOKED"),
        (State::Rejected, "rejected", "REJECTED"),
        (State::Unknown, "unknown", "UNKNOWN"),
    ];

    pub(crate) fn from_name(name: &str) -> Option<State> {
        let is_named = |names: [&str; 2]| names.iter().any(|one| one.eq_ignore_ascii_case(name));
        State::ALL.into_iter().find(|(_, ours, celerys)| is_named([ours, celerys])).map(|(state, ..)| state)
    }

    pub(crate) fn name(self) -> &'static str {
        State::ALL[self as usize].1
    }

    pub(crate) fn in_celery(self) -> &'static str {
        State::ALL[self as usize].2
    }

    pub(crate) fn is_final(self) -> bool {
        matches!(self, State::Succeeded | State::Failed | State::Revoked)
    }
}
