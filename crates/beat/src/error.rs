//! The error of parsing a schedule.

/// Why a schedule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct ScheduleError {
    field: &'static str,
    reason: String,
}

impl ScheduleError {
    pub(crate) fn new(field: &'static str, reason: impl Into<String>) -> Self {
        ScheduleError { field, reason: reason.into() }
    }
}
