//! How the code of `#[task]` tells the parameters that the worker provides from the caller's arguments.

use std::any::{Any, type_name};

use celeriac_worker::{NativeTask, StateType, Task, TaskError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::App;
use crate::extract::{Extension, State};
use crate::probe::Probe;

impl Probe<Task> {
    /// Marks an extractor, a parameter that the worker provides. Takes precedence over [`NoExtractor::IS_EXTRACTOR`].
    pub const IS_EXTRACTOR: bool = true;
}

/// Gives `Probe::<T>::IS_EXTRACTOR`, which the generated code reads, its value for all other types.
pub trait NoExtractor {
    /// It is an argument.
    const IS_EXTRACTOR: bool = false;
}

impl<T> NoExtractor for Probe<T> {}

/// A parameter that the worker provides.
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

    /// Its value for one run.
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
        // If the state is an `App`, the tasks that it sends become children of this task.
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
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither an argument nor provided by the worker",
    note = "an argument implements `Serialize` and `Deserialize`",
    note = "for a pool or a client, take `celeriac::extract::State<T>`, not axum's, and give it to `AppBuilder::state`"
)]
pub trait Argument: Serialize + DeserializeOwned + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + 'static> Argument for T {}

/// Does nothing. The generated code names it, so that the compiler reports a wrong parameter at the task's definition.
pub fn is_task<T: NativeTask>() {}

/// The state that the extractors of a task need.
pub fn states<const N: usize>(states: [Option<StateType>; N]) -> Vec<StateType> {
    states.into_iter().flatten().collect()
}
