//! Converts between a [`TaskError`] and other errors, so that it keeps its meaning on the way. A *request* is a
//! `TaskError` that is no failure: `Retry`, `Reject` or `Ignore`.

use std::error::Error;
use std::fmt;

use super::{Failure, TaskError, causes, sources};

impl TaskError {
    /// Converts an error that `?` does not: an `anyhow::Error`, a `Box<dyn Error>` or a text. Write
    /// `.map_err(TaskError::other)?`, or let the task return that type itself.
    pub fn other(error: impl Into<Box<dyn Error>>) -> Self {
        TaskError::from_dyn(&*error.into())
    }

    /// Converts it to a standard error, which has a text. A request for a retry keeps its meaning as the source of
    /// any other error. For an `anyhow::Error` or a `Box<dyn Error>`, `into()` and `?` are enough.
    pub fn into_error(self) -> impl Error + Send + Sync + 'static {
        Wrapped(Inner(self))
    }

    /// Converts an error whose type is not known. If it was made from a `TaskError`, it is that again.
    #[doc(hidden)]
    pub fn from_dyn(error: &(dyn Error + 'static)) -> Self {
        if let Some(request) = request_in(error) {
            return request;
        }
        let (message, mut causes) = (error.to_string(), causes(error));
        match std::iter::once(error).chain(sources(error)).find_map(|error| error.downcast_ref()) {
            // A wrapped failure keeps its Python class, and takes the text and the causes of the errors around it.
            Some(Wrapped(Inner(TaskError::Failure(failure)))) => {
                causes.extend(failure.causes.iter().cloned());
                TaskError::Failure(Failure { message, causes, ..failure.clone() })
            }
            _ => TaskError::Failure(Failure { kind: "Error".to_owned(), module: None, message, causes }),
        }
    }
}

/// Any [`Error`] is a failure, unless its source is a request such as [`Task::retry`](crate::Task::retry).
impl<E: StandardError> From<E> for TaskError {
    fn from(error: E) -> Self {
        request_in(&error).unwrap_or_else(|| TaskError::Failure(Failure::from_error(&error)))
    }
}

#[allow(
    clippy::disallowed_types,
    reason = "only this crate can offer the conversion to a task that uses anyhow"
)]
impl From<TaskError> for anyhow::Error {
    fn from(error: TaskError) -> Self {
        anyhow::Error::new(error.into_error())
    }
}

impl From<TaskError> for Box<dyn Error + Send + Sync> {
    fn from(error: TaskError) -> Self {
        Box::new(error.into_error())
    }
}

impl From<TaskError> for Box<dyn Error> {
    fn from(error: TaskError) -> Self {
        Box::new(error.into_error())
    }
}

/// Every [`Error`]. The trait exists only to give a helpful compiler error for other types. For `?`, only `label` is
/// shown.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not convert to a `TaskError`",
    label = "use `.map_err(TaskError::other)`, or return `anyhow::Result` and retry with `Err(task.retry().into())`"
)]
pub trait StandardError: Error {}

#[diagnostic::do_not_recommend]
impl<E: Error> StandardError for E {}

/// The `Retry`, `Reject` or `Ignore` that has caused an error.
fn request_in(error: &dyn Error) -> Option<TaskError> {
    sources(error).find_map(|source| source.downcast_ref()).map(|Inner(request)| request.clone())
}

/// A `TaskError` inside another error. It cannot implement [`Error`] itself, because all errors convert to it.
#[derive(Debug)]
struct Wrapped(Inner);

/// The source of a wrapped request. `#[error(transparent)]`, `io::Error` and a boxed `anyhow::Error` hide the type of the
/// error that they hold, but not its source.
#[derive(Debug)]
struct Inner(TaskError);

impl Error for Wrapped {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        if matches!(self.0, Inner(TaskError::Failure(_))) { None } else { Some(&self.0) }
    }
}

impl fmt::Display for Wrapped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.0 {
            TaskError::Failure(failure) => f.write_str(&failure.message),
            TaskError::Retry(options) => match &options.cause {
                Some(cause) => write!(f, "the task asks for a retry: {}", cause.message),
                None => f.write_str("the task asks for a retry"),
            },
            TaskError::Reject { reason, .. } => write!(f, "the task rejects its message: {reason}"),
            TaskError::Ignore => f.write_str("the task stores no state"),
        }
    }
}

impl Error for Inner {}

impl fmt::Display for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a request to the worker")
    }
}
