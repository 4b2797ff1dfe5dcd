//! What a task and its middleware know of a call.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_protocol::{Signature, State, TaskHeaders, TaskMeta, Value, to_value};
use celeriac_results::Error as StoreError;
use futures_util::future::BoxFuture;
use serde::Serialize;
use tokio::sync::watch;

use super::code::Run;
use super::options::TaskOptions;
use super::resume::Checkpoints;
use super::status::Status;
use super::twin::PythonApp;
use super::type_map::TypeMap;
use super::{Failure, Replaced, RetryOptions, TaskError};
use crate::error::SendError;

/// A call as its task sees it (Celery's `self` and `self.request`). Cheap to clone.
#[derive(Debug, Clone)]
pub struct Task(Arc<Context>);

/// The details of one call.
#[derive(Debug)]
pub struct Context {
    /// The headers: id, retries, root and parent, custom headers in `other`, ...
    pub headers: Arc<TaskHeaders>,
    /// The queue that it came from.
    pub queue: Arc<str>,
    /// The routing key that it was published with.
    pub routing_key: String,
    /// Whether it was delivered before.
    pub redelivered: bool,
    /// Its priority.
    pub priority: Option<u8>,
    /// The worker that runs it, `name@host`.
    pub hostname: Arc<str>,
    /// The soft time limit, if there is one.
    pub(crate) soft_limit: Option<SoftLimit>,
    /// Stores the states of the running task, and knows whether it is terminated.
    pub(crate) status: Status,
    /// Only a resumable task has them.
    pub(crate) checkpoints: Option<Box<Checkpoints>>,
    pub(crate) environment: Arc<Environment>,
    pub(crate) additions: Mutex<Additions>,
}

/// What all tasks of a program share.
#[derive(Clone, Default)]
pub(crate) struct Environment {
    pub(super) state: TypeMap,
    /// The outermost first.
    pub(super) middleware: Vec<Arc<Middleware>>,
    /// The options of the Python tasks that Rust tasks with the same names have taken over.
    pub(crate) python: Arc<PythonApp>,
}

type Middleware = dyn Fn(Task, Next) -> BoxFuture<'static, Result<Value, TaskError>> + Send + Sync;

// It does not change while tasks run.
impl RefUnwindSafe for Environment {}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").finish_non_exhaustive()
    }
}

/// What the task and its middleware add to a call.
#[derive(Debug, Default)]
pub(crate) struct Additions {
    extensions: TypeMap,
    replacement: Option<Result<Vec<Signature>, SendError>>,
}

/// A call or a workflow that can take the place of a task which returns `T`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot replace a task that returns `{T}`",
    note = "a replacement has all its arguments, and returns the same type as the task"
)]
pub trait Replacement<T> {
    /// The steps of its chain, of which the last has a single result.
    fn into_steps(self) -> Result<Vec<Signature>, SendError>;
}

/// The rest of a call as middleware sees it: the middleware that was added later, and then the task.
#[must_use = "the task does not run unless `next.run()` is awaited"]
pub struct Next {
    task: Task,
    /// The number of middleware that has been entered.
    entered: usize,
    code: Run,
}

impl Next {
    /// Runs the rest, and returns its outcome. A panic of the task is a failure. A task that has replaced itself, or
    /// has stopped at a checkpoint, has succeeded, with a null value.
    ///
    /// # Errors
    /// The error of the task or of later middleware.
    pub async fn run(self) -> Result<Value, TaskError> {
        let Next { task, entered, code } = self;
        match task.0.environment.middleware.get(entered) {
            Some(middleware) => {
                let next = Next { task: task.clone(), entered: entered + 1, code };
                Run::Async(middleware(task.clone(), next)).outcome().await
            }
            None => task.or_continued(code.outcome().await),
        }
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Next").field("task", &self.task.name()).finish_non_exhaustive()
    }
}

/// The soft time limit as the task sees it.
#[derive(Debug)]
pub(crate) struct SoftLimit {
    exceeded: watch::Receiver<bool>,
    /// Whether the task has ever checked the limit. One that has not cannot end by itself.
    is_checked: AtomicBool,
}

impl SoftLimit {
    pub(crate) fn new(exceeded: watch::Receiver<bool>) -> Self {
        SoftLimit { exceeded, is_checked: AtomicBool::new(false) }
    }

    /// Whether the task handles the limit itself.
    pub(crate) fn is_handled(&self) -> bool {
        self.is_checked.load(Ordering::Relaxed)
    }
}

impl Task {
    pub(crate) fn new(context: Context) -> Self {
        Task(Arc::new(context))
    }

    /// The task's id.
    pub fn id(&self) -> &str {
        &self.0.headers.id
    }

    /// The task's name.
    pub fn name(&self) -> &str {
        &self.0.headers.task
    }

    /// How often it was retried before this run.
    pub fn retries(&self) -> u32 {
        self.0.headers.retries
    }

    /// All details.
    pub fn request(&self) -> &Context {
        &self.0
    }

    /// The app's state of this type. Tasks usually take it as a parameter; this is for middleware.
    pub fn state<T: 'static>(&self) -> Option<&T> {
        self.0.environment.state.get()
    }

    /// Attaches a value to this call, and replaces one of the same type. Middleware can pass a transaction to the task
    /// this way.
    pub fn insert_extension<T: Clone + Send + Sync + 'static>(&self, value: T) {
        lock(&self.0.additions).extensions.insert(value);
    }

    /// The value of this type that is attached to this call.
    pub fn extension<T: Clone + 'static>(&self) -> Option<T> {
        lock(&self.0.additions).extensions.get().cloned()
    }

    /// Removes the value of this type from this call: middleware gets its transaction back.
    pub fn take_extension<T: Clone + Send + Sync + 'static>(&self) -> Option<T> {
        lock(&self.0.additions).extensions.remove()
    }

    /// Ends the task, and puts a call or a workflow in its place: `return task.replace(add::new(1, 2))`.
    ///
    /// The replacement takes the task's id, its callbacks, and its place in a chain or chord. The worker sends it before
    /// a late acknowledgement.
    ///
    /// # Errors
    /// Always [`Replaced`], which the task must return.
    pub fn replace<T, E: From<Replaced>>(&self, replacement: impl Replacement<T>) -> Result<T, E> {
        let steps = replacement.into_steps();
        lock(&self.0.additions).replacement = Some(steps);
        Err(Replaced.into())
    }

    /// `replace` and a stop at a checkpoint end the task with an error, which it may have converted to any type. This
    /// turns that error into a success.
    fn or_continued(&self, outcome: Result<Value, TaskError>) -> Result<Value, TaskError> {
        let has_stopped = || self.0.checkpoints.as_deref().is_some_and(Checkpoints::has_stopped);
        match outcome {
            Err(_) if has_stopped() || lock(&self.0.additions).replacement.is_some() => Ok(Value::Null),
            outcome => outcome,
        }
    }

    /// The steps that take the place of the task. There are none if middleware has failed it.
    pub(crate) fn take_replacement(&self, has_succeeded: bool) -> Option<Result<Vec<Signature>, SendError>> {
        lock(&self.0.additions).replacement.take().filter(|_| has_succeeded || !self.has_middleware())
    }

    pub(crate) fn has_middleware(&self) -> bool {
        !self.0.environment.middleware.is_empty()
    }

    /// Puts the app's middleware around the code.
    pub(crate) fn with_middleware(&self, code: Run) -> Run {
        if !self.has_middleware() {
            return code;
        }
        Run::Async(Box::pin(Next { task: self.clone(), entered: 0, code }.run()))
    }

    /// Asks to be run again after the task's `default_retry_delay`: `return Err(task.retry())`.
    pub fn retry(&self) -> TaskError {
        self.retry_with(RetryOptions::default())
    }

    /// Asks to be run again after `countdown`.
    pub fn retry_in(&self, countdown: Duration) -> TaskError {
        self.retry_with(RetryOptions { countdown: Some(countdown), ..RetryOptions::default() })
    }

    /// Asks to be run again because of an error, which is the failure when no retry is left.
    pub fn retry_for<E: std::error::Error>(&self, error: &E) -> TaskError {
        self.retry_with(RetryOptions { cause: Some(Failure::from_error(error)), ..RetryOptions::default() })
    }

    /// Asks to be run again with these options.
    pub fn retry_with(&self, options: RetryOptions) -> TaskError {
        TaskError::Retry(Box::new(options))
    }

    /// Stores a state of the task's own for its callers: `task.update_state("PROGRESS", &progress).await?`.
    ///
    /// It does nothing without a result store, and after the task has ended or was terminated.
    ///
    /// # Errors
    /// When `meta` cannot be serialized, or the store cannot hold it. A store that is unavailable gets the latest state
    /// when it is back, unless `celeriac_delivery` is `celery`.
    pub async fn update_state(
        &self,
        state: &str,
        meta: &(impl Serialize + ?Sized),
    ) -> Result<(), StoreError> {
        let headers = &self.0.headers;
        let result = to_value(meta)
            .map_err(|error| StoreError::Encode { id: headers.id.clone(), reason: error.to_string() })?;
        let (group_id, parent_id) = (headers.group.clone(), headers.parent_id.clone());
        let state = State::from_name(state);
        let meta = TaskMeta { state, result, group_id, parent_id, ..TaskMeta::pending(self.id()) };
        self.0.status.store(meta, headers).await
    }

    /// [`update_state`](Self::update_state) for a task that is not async, and for threads that it starts.
    ///
    /// # Errors
    /// Those of `update_state`.
    ///
    /// # Panics
    /// In async code.
    pub fn blocking_update_state(
        &self,
        state: &str,
        meta: &(impl Serialize + ?Sized),
    ) -> Result<(), StoreError> {
        self.0.status.runtime.block_on(self.update_state(state, meta))
    }

    /// Its options, merged with those of the Python task that it has taken over. `None` if there is no such task.
    #[doc(hidden)]
    pub fn inherited_options(&self) -> Option<&TaskOptions> {
        self.0.environment.python.options(self.name())
    }

    /// Whether the worker has ended the task: by remote control, at its hard time limit, or in a cold shutdown.
    ///
    /// Blocking code cannot be stopped, so it checks this from time to time and returns. Its outcome is ignored then.
    pub fn is_terminated(&self) -> bool {
        self.0.status.is_terminated()
    }

    /// Waits until the soft time limit is exceeded; forever if there is none.
    ///
    /// An async task selects on it to clean up. A task that uses neither this nor
    /// [`is_over_soft_time_limit`](Task::is_over_soft_time_limit) is dropped at the limit and fails with
    /// `SoftTimeLimitExceeded`, like a Python task that does not catch the exception.
    pub async fn soft_time_limit(&self) {
        if let Some(limit) = &self.0.soft_limit {
            limit.is_checked.store(true, Ordering::Relaxed);
            let mut exceeded = limit.exceeded.clone();
            if exceeded.wait_for(|exceeded| *exceeded).await.is_ok() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Whether the soft time limit is exceeded. A blocking task checks this from time to time.
    pub fn is_over_soft_time_limit(&self) -> bool {
        self.0.soft_limit.as_ref().is_some_and(|limit| {
            limit.is_checked.store(true, Ordering::Relaxed);
            *limit.exceeded.borrow()
        })
    }
}
