//! Converts what a task's function returns into Celery's data.
//!
//! No trait can cover all kinds of errors: `anyhow::Error` and `Box<dyn Error>` are no `Error`s today, but the compiler
//! must assume that they may become ones. So the generated code calls `(&&&Probe::of(&error)).error_kind()`, and method
//! lookup takes the first of three traits that applies, from the one with the most references.

use std::any::Any;
use std::convert::Infallible;
use std::error::Error;
use std::fmt::Display;
use std::ops::Deref;

use celeriac_protocol::{Value, to_value};
use celeriac_worker::{Failure, RetryOptions, Task, TaskError, TaskOptions};
use serde::Serialize;

use crate::probe::Probe;

/// The return type of a task, which may be an alias of `Result`. A macro cannot see that, so the generated code asks
/// [`Probe`] for `IS_RESULT`, and so selects the implementation for a `Result` or that for a plain value.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a `Result`",
    note = "a task that retries its errors returns a `Result`, such as `Result<{Self}, celeriac::TaskError>`"
)]
pub trait Fallible<const IS_RESULT: bool = true> {
    /// The type of a success.
    type Value;
    /// The type of a failure.
    type Error;

    /// The value of a success.
    ///
    /// # Errors
    /// The task's own error, or one that says that the value cannot be serialized.
    fn outcome(self, convert: impl FnOnce(Self::Error) -> TaskError) -> Result<Value, TaskError>
    where
        Self::Value: Serialize + 'static;
}

impl<T, E> Fallible for Result<T, E> {
    type Value = T;
    type Error = E;

    fn outcome(self, convert: impl FnOnce(E) -> TaskError) -> Result<Value, TaskError>
    where
        T: Serialize + 'static,
    {
        value(self.map_err(convert)?)
    }
}

impl<T> Fallible<false> for T {
    type Value = T;
    type Error = Infallible;

    fn outcome(self, _: impl FnOnce(Infallible) -> TaskError) -> Result<Value, TaskError>
    where
        T: Serialize + 'static,
    {
        value(self)
    }
}

impl<T, E> Probe<Result<T, E>> {
    /// Takes precedence over [`NoResult::IS_RESULT`].
    pub const IS_RESULT: bool = true;
}

/// The answer of a [`Probe`] for all other types.
pub trait NoResult {
    /// It is a plain value.
    const IS_RESULT: bool = false;
}

impl<T> NoResult for Probe<T> {}

/// Converts the return value of a task.
///
/// # Errors
/// When it cannot be serialized (kombu's `EncodeError`).
pub fn value<T: Serialize + 'static>(value: T) -> Result<Value, TaskError> {
    let mut value = Some(value);
    // If `T` is `Value` itself, the downcast succeeds, and no conversion is needed.
    let converted = match (&mut value as &mut dyn Any).downcast_mut::<Option<Value>>().and_then(Option::take)
    {
        Some(value) => value.check().map(|()| value),
        None => to_value(&value),
    };
    converted.map_err(|error| {
        let module = Some("kombu.exceptions".to_owned());
        TaskError::Failure(Failure { module, ..Failure::new("EncodeError", error.to_string()) })
    })
}

/// Selects `Convertible`.
pub trait IsConvertible {
    /// The kind.
    fn error_kind(&self) -> Convertible {
        Convertible
    }
}

impl<E: Into<TaskError>> IsConvertible for &&Probe<E> {}

/// A `TaskError` or an `Error`.
#[derive(Debug, Clone, Copy)]
pub struct Convertible;

impl Convertible {
    /// Converts an error of this kind.
    pub fn convert(self, error: impl Into<TaskError>) -> TaskError {
        error.into()
    }

    /// The start of its chain of causes.
    pub fn as_dyn(self, error: &impl HasCauses) -> &(dyn Error + 'static) {
        error.as_dyn()
    }
}

/// Selects `Dynamic`.
pub trait IsDynamic {
    /// The kind.
    fn error_kind(&self) -> Dynamic {
        Dynamic
    }
}

impl<E: Deref<Target: DynError>> IsDynamic for &Probe<E> {}

/// A pointer to any error: `anyhow::Error`, `eyre::Report`, `Box<dyn Error>`.
#[derive(Debug, Clone, Copy)]
pub struct Dynamic;

impl Dynamic {
    /// Converts an error of this kind.
    pub fn convert(self, error: impl Deref<Target: DynError>) -> TaskError {
        TaskError::from_dyn(error.as_dyn())
    }

    /// The start of its chain of causes.
    pub fn as_dyn<'a, E: Deref<Target: DynError + 'a>>(self, error: &'a E) -> &'a (dyn Error + 'static) {
        (**error).as_dyn()
    }
}

/// Selects `Text`.
pub trait IsText {
    /// The kind.
    fn error_kind(&self) -> Text {
        Text
    }
}

impl<E> IsText for Probe<E> {}

/// Any other error, which needs to have a text.
#[derive(Debug, Clone, Copy)]
pub struct Text;

impl Text {
    /// Converts an error of this kind.
    pub fn convert(self, error: impl HasText) -> TaskError {
        TaskError::other(error.to_string())
    }

    /// Exists so that `autoretry_for` on such an error fails to compile with the message of [`HasCauses`].
    pub fn as_dyn(self, error: &impl HasCauses) -> &(dyn Error + 'static) {
        error.as_dyn()
    }
}

/// `dyn Error`, with or without `Send` and `Sync`.
pub trait DynError {
    fn as_dyn(&self) -> &(dyn Error + 'static);
}

impl DynError for dyn Error {
    fn as_dyn(&self) -> &(dyn Error + 'static) {
        self
    }
}

impl DynError for dyn Error + Send {
    fn as_dyn(&self) -> &(dyn Error + 'static) {
        self
    }
}

impl DynError for dyn Error + Send + Sync {
    fn as_dyn(&self) -> &(dyn Error + 'static) {
        self
    }
}

#[diagnostic::on_unimplemented(
    message = "`autoretry_for` cannot see the types of the errors in a `{Self}`",
    note = "return `anyhow::Result` or an error that implements `std::error::Error`, or use `retry_if`"
)]
pub trait HasCauses {
    fn as_dyn(&self) -> &(dyn Error + 'static);
}

#[diagnostic::do_not_recommend]
impl<E: Error + 'static> HasCauses for E {
    fn as_dyn(&self) -> &(dyn Error + 'static) {
        self
    }
}

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the error of a task",
    note = "implement `std::error::Error` or `Display` for it, or `From<{Self}>` for `celeriac::TaskError`"
)]
pub trait HasText: Display {}

#[diagnostic::do_not_recommend]
impl<E: Display> HasText for E {}

/// Calls the function of `retry_if`. This signature lets the compiler infer the type of a closure's parameter.
pub fn holds<E>(error: &E, condition: impl FnOnce(&E) -> bool) -> bool {
    condition(error)
}

/// Whether an error or one of its causes is a `T`.
pub fn is_caused_by<T: Error + 'static>(error: &(dyn Error + 'static)) -> bool {
    // The search is limited, because an error may be its own source.
    std::iter::successors(Some(error), |error| (*error).source()).take(100).any(|error| error.is::<T>())
}

/// Turns a failure into a retry, while one is left. Options from a Python task of the same name are included.
pub fn retry(task: &Task, options: &TaskOptions, error: TaskError) -> TaskError {
    let options = task.inherited_options().unwrap_or(options);
    match (error, options.automatic_retry_delay(task.retries())) {
        (TaskError::Failure(cause), countdown @ Some(_)) => {
            task.retry_with(RetryOptions { countdown, cause: Some(cause), ..RetryOptions::default() })
        }
        (error, _) => error,
    }
}
