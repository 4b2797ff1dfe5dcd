//! The outcome of a job as its child reports it, and helpers that read the messages of any Python process.

use celeriac_protocol::Value;

use super::error::HostError;

/// Why a child exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bye {
    /// It has reached its limit of tasks or memory.
    Limit,
    /// The parent has asked it to, or a task has ended the process.
    Exit,
}

/// How a job ended.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    pub token: u64,
    pub state: AnswerState,
    /// How long it took, in seconds.
    pub runtime: f64,
    /// The repr of the result, of the exception or of a retry's reason, or the reason of a reject.
    pub text: String,
    /// The traceback of a failure, otherwise empty.
    pub traceback: String,
}

/// How a job ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerState {
    /// It returned.
    Ok,
    /// It raised.
    Failure,
    /// It raised `Retry`, and the new message has been sent.
    Retry,
    /// It raised `Ignore`. Nothing is stored.
    Ignore,
    /// It raised `Reject`.
    Reject { requeue: bool },
    /// The tracer itself failed and has stored nothing. The main process has to store it.
    Internal,
    /// It raised `SystemExit` or `KeyboardInterrupt`. The main process has to store it, and the child exits.
    Exit,
    /// It raised `Reject` without a requeue, and this version of Celery stores that. The main process has to do it.
    Refused,
}

/// The kind of a message, and its arguments.
pub(super) fn parts(message: &Value) -> Option<(&str, &[Value])> {
    let (kind, rest) = message.as_list()?.split_first()?;
    Some((kind.as_str()?, rest))
}

/// An unsigned integer.
pub(super) fn unsigned(value: &Value) -> Option<u64> {
    match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        Value::BigInt(digits) => digits.parse().ok(),
        _ => None,
    }
}

/// An error with the beginning of the message, for logs.
pub(super) fn unexpected(message: &Value) -> HostError {
    let shown = format!("{message:?}");
    HostError::Unexpected(shown.chars().take(200).collect())
}
