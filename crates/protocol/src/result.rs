//! The states and results of tasks, as result stores keep them (`celery/backends/base.py`,
//! `_get_result_meta`).

mod exception;
mod meta;

pub use exception::Exception;
pub use meta::{Extended, MetaError, TaskMeta};

/// A task's state (`celery/states.py`).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
#[rustfmt::skip] // Keeps the hint on the next line, which rustc quotes to a user who writes `State<T>` by mistake.
pub enum State { // For the parameter of a task, import `celeriac::extract::State` instead.
    /// The store does not know the task.
    #[default]
    Pending,
    /// Received by a worker.
    Received,
    /// Running (with `track_started`).
    Started,
    /// Returned a value.
    Success,
    /// Raised an error.
    Failure,
    /// Will be retried.
    Retry,
    /// Revoked or expired.
    Revoked,
    /// Rejected.
    Rejected,
    /// A state that an application defines.
    Custom(String),
}

impl State {
    /// The state with this name in Celery.
    pub fn from_name(name: &str) -> Self {
        match name {
            "PENDING" => State::Pending,
            "RECEIVED" => State::Received,
            "STARTED" => State::Started,
            "SUCCESS" => State::Success,
            "FAILURE" => State::Failure,
            "RETRY" => State::Retry,
            "REVOKED" => State::Revoked,
            "REJECTED" => State::Rejected,
            custom => State::Custom(custom.to_owned()),
        }
    }

    /// The name in Celery.
    pub fn name(&self) -> &str {
        match self {
            State::Pending => "PENDING",
            State::Received => "RECEIVED",
            State::Started => "STARTED",
            State::Success => "SUCCESS",
            State::Failure => "FAILURE",
            State::Retry => "RETRY",
            State::Revoked => "REVOKED",
            State::Rejected => "REJECTED",
            State::Custom(name) => name,
        }
    }

    /// Whether the state is final: success, failure or revoked (`READY_STATES`).
    pub fn is_ready(&self) -> bool {
        matches!(self, State::Success | State::Failure | State::Revoked)
    }

    /// Whether the result is an error: failure, retry, revoked (`PROPAGATE_STATES` and `EXCEPTION_STATES`).
    pub fn is_exception(&self) -> bool {
        matches!(self, State::Failure | State::Retry | State::Revoked)
    }
}
