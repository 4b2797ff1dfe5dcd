//! What the monitor asks of an app. `rust.rs` implements it without Python, and the command `celeriac` for a Python
//! app.

use async_trait::async_trait;
use celeriac_protocol::{Map, Value};
use serde::Deserialize;

/// The parts of an app that depend on its language: its result store, and its routes and serializers of tasks.
/// An error is a text for the operator.
#[async_trait]
pub trait TaskApp: Send + Sync {
    /// Whether it has a result store that any client can read.
    fn has_results(&self) -> bool;

    /// Whether it has a task. `None` if the monitor does not know the app's tasks.
    fn has_task(&self, name: &str) -> Option<bool>;

    /// Whether it is known to have a resumable task with this name.
    async fn is_resumable(&self, _name: &str) -> bool {
        false
    }

    /// The stored state of a task.
    async fn result(&self, id: &str) -> Result<StoredResult, String>;

    /// Sends a task with options of `apply_async`, and returns its id.
    async fn send(&self, name: &str, args: Vec<Value>, kwargs: Map, options: Map) -> Result<String, String>;

    /// Sends a task again with the arguments in its result.
    async fn resend(&self, resend: Resend<'_>) -> Result<(), String>;

    /// Stores the state `ABORTED`, for which an `AbortableTask` looks.
    async fn abort(&self, id: &str) -> Result<(), String>;
}

/// A result, as the monitor shows it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct StoredResult {
    /// Celery's name of the state.
    pub state: String,
    /// The return value if JSON can hold it, else its repr.
    pub value: Value,
    /// The repr of the return value or the exception.
    pub repr: String,
    /// The traceback of a failure.
    pub traceback: Option<String>,
    /// The reprs of the task's positional and keyword arguments, if it has these and the task's name (`result_extended`).
    pub arguments: Option<Vec<String>>,
    /// The routing key of the task's message.
    pub routing_key: Option<String>,
}

/// A task to send again.
#[derive(Debug, Clone, Copy)]
pub struct Resend<'a> {
    /// The id of the task that has failed.
    pub id: &'a str,
    /// The id of the new task.
    pub new_id: &'a str,
    /// The first task of its workflow.
    pub root_id: &'a str,
    /// A queue that exists.
    pub queue: &'a str,
    /// The reprs of the arguments as they were sent, by which a resumable task recognizes its checkpoints.
    pub reprs: Option<(&'a str, &'a str)>,
}
