//! How a task ends when it does not return a value.

mod convert;

use std::any::Any;
use std::error::Error;
use std::time::Duration;

use celeriac_protocol::{Value, ValueError};
use chrono::{DateTime, Utc};

/// How a task ends when it does not return a value.
#[derive(Debug, Clone, PartialEq)]
pub enum TaskError {
    /// It failed; the failure is stored.
    Failure(Failure),
    /// It asks to run again ([`Task::retry`](crate::Task::retry) creates this).
    Retry(Box<RetryOptions>),
    /// Its message is rejected; no state is stored (`celery.exceptions.Reject`).
    Reject {
        /// Back to the queue, rather than to the dead-letter exchange.
        requeue: bool,
        /// The reason, which is logged.
        reason: String,
    },
    /// No state is stored, because the task has stored one itself or wants none (`celery.exceptions.Ignore`).
    Ignore,
}

/// An error as Python clients see it.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// The exception's class. Python clients get this class if `module` has it.
    pub kind: String,
    /// The exception's module, for example `builtins`. Without one, Celery creates a class.
    pub module: Option<String>,
    /// The exception's text.
    pub message: String,
    /// The causes for the traceback, outermost first.
    pub causes: Vec<String>,
}

/// How and when a task runs again.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RetryOptions {
    /// Run it after this time. Without it and `eta`, the task's `default_retry_delay` applies.
    pub countdown: Option<Duration>,
    /// Run it at this time.
    pub eta: Option<DateTime<Utc>>,
    /// Replaces the task's `max_retries`.
    pub max_retries: Option<u32>,
    /// The cause, stored with the state `RETRY`, and as the failure if no retry is left.
    pub cause: Option<Failure>,
}

/// Arguments that do not match the parameters of a task; a `TypeError` for Python clients.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct ArgumentError(String);

impl TaskError {
    /// A failure that Python clients see as the exception `kind`: a built-in one such as `ValueError`, or a class of the
    /// app by its dotted name, such as `shop.errors.OutOfStock`.
    pub fn new(kind: impl Into<String>, message: impl Into<String>) -> Self {
        TaskError::Failure(Failure::new(kind, message))
    }

    /// The outcome of code that has panicked.
    pub(crate) fn of_panic(panic: Box<dyn Any + Send>) -> Result<Value, Self> {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let failure = Failure::new("Panic", text.unwrap_or("the task panicked"));
        Err(TaskError::Failure(Failure { module: None, ..failure }))
    }
}

/// The error with which [`Task::replace`](crate::Task::replace) ends a task. An error type of the program's own needs to
/// convert from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the task is replaced")]
#[non_exhaustive]
pub struct Replaced;

/// The most causes that are read. An error may be its own source.
const MAX_CAUSES: usize = 100;

fn sources(error: &dyn Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |cause| (*cause).source()).take(MAX_CAUSES)
}

fn causes(error: &dyn Error) -> Vec<String> {
    sources(error).map(ToString::to_string).collect()
}

impl Failure {
    /// A failure by one of Python's built-in exceptions, or by the class with this dotted name.
    pub fn new(kind: impl Into<String>, message: impl Into<String>) -> Self {
        let name = kind.into();
        // A class may be inside another one: `shop.models.Order.DoesNotExist`.
        let mut dots = name.match_indices('.').map(|(at, _)| at);
        let dot = dots.find(|at| name[at + 1..].starts_with(char::is_uppercase)).or_else(|| name.rfind('.'));
        let (module, kind) = dot.map_or(("builtins", &*name), |at| (&name[..at], &name[at + 1..]));
        Failure {
            kind: kind.to_owned(),
            module: Some(module.to_owned()),
            message: message.into(),
            causes: Vec::new(),
        }
    }

    /// A failure by one of Celery's exceptions.
    pub fn celery(kind: impl Into<String>, message: impl Into<String>) -> Self {
        Failure { module: Some("celery.exceptions".to_owned()), ..Failure::new(kind, message) }
    }

    /// A failure by a Rust error: its type's name, its text, and its sources.
    pub fn from_error<E: Error>(error: &E) -> Self {
        let path = std::any::type_name::<E>();
        let path = path.split('<').next().unwrap_or(path);
        let (module, kind) = path.rsplit_once("::").unwrap_or(("", path));
        Failure {
            kind: kind.to_owned(),
            module: Some(module.replace("::", ".")).filter(|module| !module.is_empty()),
            message: error.to_string(),
            causes: causes(error),
        }
    }

    /// What Python's `repr` shows: `ValueError('it broke')`.
    pub fn repr(&self) -> String {
        let message = celeriac_protocol::repr::value(&Value::String(self.message.clone()));
        format!("{}({message})", self.kind)
    }
}

impl ArgumentError {
    /// A message in Python's words: `add() missing 1 required positional argument: 'y'`. It is cut after
    /// 1,024 characters, because it may contain an argument of any size.
    pub fn new(message: impl Into<String>) -> Self {
        let mut message = message.into();
        if let Some((end, _)) = message.char_indices().nth(1024) {
            message.truncate(end);
            message.push_str("...");
        }
        ArgumentError(message)
    }

    /// An argument of the wrong type.
    pub fn invalid(task: &str, parameter: &str, error: &ValueError) -> Self {
        ArgumentError::new(format!("{task}() argument '{parameter}': {error}"))
    }
}
