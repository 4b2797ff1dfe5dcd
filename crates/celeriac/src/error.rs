//! The errors of reading results and of remote control.

use celeriac_protocol::ValueError;
use celeriac_protocol::result::Exception;

/// Why a result is not available.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ResultError {
    /// The task failed.
    #[error("{exception}")]
    Task {
        /// The exception: class, module and arguments.
        exception: Box<Exception>,
        /// The traceback, as the worker formatted it.
        traceback: Option<String>,
    },
    /// The task was revoked, or expired before it ran.
    #[error("the task was revoked: {0}")]
    Revoked(String),
    /// The result was not ready in time. It may be later.
    #[error("the result is not ready yet")]
    Timeout,
    /// The call was sent with `ignore_result`, so it never has a result.
    #[error("the task was sent with ignore_result, so it has no result")]
    Ignored,
    /// The result store reported an error.
    #[error(transparent)]
    Store(#[from] celeriac_results::Error),
    /// The result does not have the type that the caller expects.
    #[error("the result does not have the expected type: {0}")]
    Decode(ValueError),
}

impl ResultError {
    /// Whether another attempt may succeed.
    pub fn is_recoverable(&self) -> bool {
        match self {
            ResultError::Timeout => true,
            ResultError::Store(error) => error.is_recoverable(),
            _ => false,
        }
    }
}

/// Why a request to workers failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ControlError {
    /// The arguments cannot be encoded. Nothing was sent.
    #[error("the arguments of {method} cannot be encoded: {reason}")]
    Encode {
        /// The command.
        method: String,
        /// The reason.
        reason: String,
    },
    /// The leader of the cluster has not answered within this time.
    #[error("the cluster's leader has not answered within {0:?}")]
    Silent(std::time::Duration),
    /// The broker reported an error. The request may or may not have arrived.
    #[error(transparent)]
    Broker(#[from] celeriac_broker::Error),
}

impl ControlError {
    /// Whether another attempt may succeed.
    pub fn is_recoverable(&self) -> bool {
        match self {
            ControlError::Encode { .. } => false,
            ControlError::Silent(_) => true,
            ControlError::Broker(error) => error.is_recoverable(),
        }
    }
}
