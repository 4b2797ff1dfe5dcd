//! Parameters of a task that the worker provides, instead of the caller.
//!
//! | parameter | what it gets |
//! |---|---|
//! | [`Task`] | the call: its id, its retries, its soft time limit |
//! | [`State<T>`] | what [`AppBuilder::state`](crate::AppBuilder::state) was given, such as a pool of connections |
//! | `State<App>` | the [`App`] itself, to send further tasks as children of this one |
//! | [`Extension<T>`] | what [middleware](crate::AppBuilder::middleware) has attached to this call |
//!
//! They may stand anywhere among the parameters. Callers do not see them.

use std::any::{Any, type_name};
use std::ops::{Deref, DerefMut};

use celeriac_worker::{NativeTask, StateType, Task, TaskError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::App;
use crate::probe::Probe;

/// A clone of the app's state of type `T`. Wrap state in an `Arc` if it is not cheap to clone.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// use celeriac::App;
/// use celeriac::extract::State;
///
/// #[celeriac::task]
/// async fn count(State(total): State<Arc<AtomicU64>>, more: u64) {
///     total.fetch_add(more, Ordering::Relaxed);
/// }
///
/// let call = count::new(5);
/// assert!(App::builder("hello").task(count).state(Arc::new(AtomicU64::new(0))).build().is_ok());
/// // The error names the task and the type.
/// assert!(App::builder("hello").task(count).build().is_err());
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct State<T>(pub T);

/// A clone of the value of type `T` that middleware has attached with [`Task::insert_extension`]. Without one, the
/// task fails. [`AppBuilder::middleware`](crate::AppBuilder::middleware) has an example.
#[derive(Debug, Clone, Copy, Default)]
pub struct Extension<T>(pub T);

macro_rules! wrapper {
    ($name:ident) => {
        impl<T> Deref for $name<T> {
            type Target = T;

            fn deref(&self) -> &T {
                &self.0
            }
        }

        impl<T> DerefMut for $name<T> {
            fn deref_mut(&mut self) -> &mut T {
                &mut self.0
            }
        }

        impl<T> Probe<$name<T>> {
            /// Takes precedence over [`NoExtractor::IS_EXTRACTOR`].
            pub const IS_EXTRACTOR: bool = true;
        }
    };
}

wrapper!(State);
wrapper!(Extension);

impl Probe<Task> {
    /// Takes precedence over [`NoExtractor::IS_EXTRACTOR`].
    pub const IS_EXTRACTOR: bool = true;
}

/// The answer of a [`Probe`] for all other types.
#[doc(hidden)]
pub trait NoExtractor {
    const IS_EXTRACTOR: bool = false;
}

impl<T> NoExtractor for Probe<T> {}

/// A parameter that the worker provides.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "the worker cannot provide a parameter of type `{Self}`",
    label = "for state, import `celeriac::extract::State`, not `celeriac::State` or axum's",
    note = "it provides `celeriac::Task`, `celeriac::extract::State<T>` and `celeriac::extract::Extension<T>`",
    note = "for an argument of your own type `Task`, write its path instead of `task: Task`"
)]
pub trait Extractor: Sized {
    /// The state that the app must have.
    fn state() -> Option<StateType> {
        None
    }

    fn extract(task: &Task) -> Result<Self, TaskError>;
}

impl Extractor for Task {
    fn extract(task: &Task) -> Result<Self, TaskError> {
        Ok(task.clone())
    }
}

impl<T: Clone + Send + Sync + 'static> Extractor for State<T> {
    fn state() -> Option<StateType> {
        Some(StateType::of::<T>())
    }

    fn extract(task: &Task) -> Result<Self, TaskError> {
        let mut state = task.state::<T>().cloned().ok_or_else(|| missing::<T>(task, "state"))?;
        if let Some(app) = (&mut state as &mut dyn Any).downcast_mut::<App>() {
            app.set_parent(task.request().headers.clone());
        }
        Ok(State(state))
    }
}

impl<T: Clone + Send + Sync + 'static> Extractor for Extension<T> {
    fn extract(task: &Task) -> Result<Self, TaskError> {
        task.extension().map(Extension).ok_or_else(|| missing::<T>(task, "extension"))
    }
}

fn missing<T>(task: &Task, what: &str) -> TaskError {
    TaskError::new("LookupError", format!("{} has no {what} of type {}", task.name(), type_name::<T>()))
}

/// A parameter that the caller provides.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither an argument nor provided by the worker",
    note = "an argument implements `Serialize` and `Deserialize`",
    note = "for a pool or a client, take `celeriac::extract::State<T>`, not axum's, and give it to `AppBuilder::state`"
)]
pub trait Argument: Serialize + DeserializeOwned + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + 'static> Argument for T {}

/// Reports a wrong parameter at the task, instead of where the task is used.
#[doc(hidden)]
pub fn is_task<T: NativeTask>() {}

/// The state that the extractors of a task need.
#[doc(hidden)]
pub fn states<const N: usize>(states: [Option<StateType>; N]) -> Vec<StateType> {
    states.into_iter().flatten().collect()
}
