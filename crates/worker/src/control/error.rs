//! The outcomes of commands, in Celery's format.

use celeriac_protocol::{Map, Value, repr};

/// What a command returns.
pub(super) type Answer = Result<Value, CommandError>;

/// Why a command failed, in the format of a Python exception: `ValueError('…')`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// There is no such command.
    #[error("KeyError({})", quoted(.0))]
    Unknown(String),
    /// An argument is missing, unexpected or of the wrong type.
    #[error("TypeError({})", quoted(.0))]
    Argument(String),
    /// An argument is invalid, or the command is not possible now.
    #[error("ValueError({})", quoted(.0))]
    Value(String),
    /// Another exception.
    #[error("{kind}({})", quoted(.text))]
    Other {
        /// The name of the exception, for example `RuntimeError`.
        kind: &'static str,
        /// Its text.
        text: String,
    },
}

fn quoted(text: &str) -> String {
    repr::value(&text.into())
}

pub(super) fn invalid(text: impl Into<String>) -> CommandError {
    CommandError::Value(text.into())
}

pub(super) fn other(kind: &'static str, text: impl Into<String>) -> CommandError {
    CommandError::Other { kind, text: text.into() }
}

/// The answer of a successful command.
pub(super) fn ok(text: impl Into<String>) -> Answer {
    Ok(Map::from_iter([("ok", Value::from(text.into()))]).into())
}

/// The answer of a refused command, where Celery raises no exception.
pub(super) fn nok(text: impl Into<String>) -> Answer {
    Ok(Map::from_iter([("error", Value::from(text.into()))]).into())
}
