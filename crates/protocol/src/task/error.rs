use crate::Value;
use crate::codec::DecodeError;

/// A message that is not a task, or a task that cannot be run.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum TaskError {
    /// Neither protocol: there is no `task` header, and the body is not a dict with `task`.
    #[error("the message is not a task: {0}")]
    Unknown(String),
    /// A task with a field that has the wrong type or an invalid value.
    #[error("invalid task: {0}")]
    Invalid(String),
    /// The body could not be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// The error of a field that has the wrong type.
pub(super) fn invalid(field: &str, wanted: &str, found: &Value) -> TaskError {
    TaskError::Invalid(format!("{field} must be {wanted}, not {}", found.type_name()))
}
