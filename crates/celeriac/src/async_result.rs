//! The handle by which a client reads the state and the result of one call.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta, Value, from_value};
use celeriac_results::{ResultStore, TaskStatus};
use serde::de::DeserializeOwned;

use crate::ResultError;
use crate::lineage::Lineage;

/// The result of a call that was sent with [`App::send`](crate::App::send), or of a workflow.
///
/// It consists of the call's id and the result store, and keeps no connection.
/// [`App::result`](crate::App::result) creates it again from the id.
///
/// ```
/// use std::time::Duration;
///
/// use celeriac::{App, ResultError};
///
/// #[celeriac::task]
/// async fn parse(text: String) -> Result<i64, std::num::ParseIntError> {
///     text.parse()
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let url = "memory://async-result";
/// # let app = App::builder("hello").broker(url).result_backend(url).task(parse).build()?;
/// # tokio::spawn(app.worker().run());
/// let result = app.send(parse::new("7".to_owned())).await?;
/// assert_eq!(result.get_timeout(Duration::from_secs(10)).await?, 7);
///
/// // The error of a task arrives as a Python exception.
/// let result = app.send(parse::new("seven".to_owned())).await?;
/// let error = result.get().await.unwrap_err();
/// assert!(matches!(&error, ResultError::Task { exception, .. } if exception.kind == "ParseIntError"));
/// assert_eq!(error.to_string(), "ParseIntError: invalid digit found in string");
/// # Ok(())
/// # }
/// ```
pub struct AsyncResult<T = Value> {
    id: String,
    store: Arc<dyn ResultStore>,
    /// Whether the call was sent with `ignore_result`.
    ignored: bool,
    /// For a workflow: the ids of its tasks. `get` watches them too, since after a failure the last step never runs.
    lineage: Option<Arc<Lineage>>,
    value: PhantomData<fn() -> T>,
}

impl<T> AsyncResult<T> {
    pub(crate) fn new(id: String, store: Arc<dyn ResultStore>, ignored: bool) -> Self {
        AsyncResult { id, store, ignored, lineage: None, value: PhantomData }
    }

    /// The result of a workflow's last step. `None` if it has no steps.
    pub(crate) fn of(lineage: Arc<Lineage>, store: Arc<dyn ResultStore>) -> Option<Self> {
        let (id, ignored) = lineage.steps.last().map(|last| (last.id.clone(), last.is_ignored))?;
        Some(AsyncResult { lineage: Some(lineage), ..AsyncResult::new(id, store, ignored) })
    }

    /// The id of the call, or those of all tasks of its workflow.
    pub(crate) fn task_ids(&self) -> Vec<&str> {
        self.lineage.as_ref().map_or_else(|| vec![self.id()], |lineage| lineage.ids())
    }

    /// The id of the call.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The current state. A call that the store does not know is pending.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn state(&self) -> Result<State, ResultError> {
        Ok(self.meta().await?.state)
    }

    /// What has become of the call. Where the broker and the results share one PostgreSQL URL, it tells an unknown id
    /// from a call that waits, is scheduled or runs. Elsewhere only stored states count, so such a call may be
    /// [`Unknown`](TaskStatus::Unknown) too.
    ///
    /// ```no_run
    /// use celeriac::{App, ResultError, TaskStatus};
    ///
    /// async fn http_status(app: &App, id: &str) -> Result<u16, ResultError> {
    ///     Ok(match app.result::<celeriac::Value>(id).status().await? {
    ///         TaskStatus::Unknown => 404,
    ///         TaskStatus::Waiting | TaskStatus::Scheduled | TaskStatus::Running => 202,
    ///         _ => 200,
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn status(&self) -> Result<TaskStatus, ResultError> {
        Ok(self.store.status(&self.id).await?)
    }

    /// Whether the call has succeeded, failed or been revoked.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn ready(&self) -> Result<bool, ResultError> {
        Ok(self.state().await?.is_ready())
    }

    /// Everything that the store currently has about the call.
    ///
    /// ```no_run
    /// # async fn example(app: celeriac::App) -> Result<(), celeriac::ResultError> {
    /// let meta = app.result::<celeriac::Value>("some-id").meta().await?;
    /// println!("{} {}", meta.state.name(), meta.traceback.unwrap_or_default());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn meta(&self) -> Result<TaskMeta, ResultError> {
        Ok(self.store.fetch(&self.id).await?)
    }

    /// Deletes the result from the store.
    ///
    /// # Errors
    /// When the store cannot be reached.
    pub async fn forget(&self) -> Result<(), ResultError> {
        Ok(self.store.forget(&self.id).await?)
    }
}

impl<T: DeserializeOwned> AsyncResult<T> {
    /// Waits for the return value of the task, without a time limit.
    ///
    /// # Errors
    /// [`ResultError::Task`] if the task or an earlier step of its workflow failed, and the others of [`ResultError`].
    pub async fn get(&self) -> Result<T, ResultError> {
        if self.ignored {
            return Err(ResultError::Ignored);
        }
        let Some(lineage) = &self.lineage else { return value(self.store.wait(&self.id).await?) };
        tokio::select! {
            biased;
            meta = self.store.wait(&self.id) => value(meta?),
            meta = Box::pin(lineage.blocking_failure(&*self.store)) => value(meta),
        }
    }

    /// Like [`get`](Self::get), with a limit for the time.
    ///
    /// # Errors
    /// [`ResultError::Timeout`], and those of [`get`](Self::get).
    pub async fn get_timeout(&self, timeout: Duration) -> Result<T, ResultError> {
        tokio::time::timeout(timeout, self.get()).await.unwrap_or(Err(ResultError::Timeout))
    }
}

fn value<T: DeserializeOwned>(meta: TaskMeta) -> Result<T, ResultError> {
    match (meta.exception(), meta.state) {
        (_, State::Success) => from_value(meta.result).map_err(ResultError::Decode),
        (exception, State::Revoked) => {
            Err(ResultError::Revoked(exception.as_ref().map(Exception::text).unwrap_or_default()))
        }
        (exception, _) => {
            let exception = exception.unwrap_or_else(|| Exception::from_value(&meta.result));
            Err(ResultError::Task { exception: Box::new(exception), traceback: meta.traceback })
        }
    }
}

impl<T> Clone for AsyncResult<T> {
    fn clone(&self) -> Self {
        AsyncResult { id: self.id.clone(), store: self.store.clone(), lineage: self.lineage.clone(), ..*self }
    }
}

impl<T> fmt::Debug for AsyncResult<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AsyncResult").field(&self.id).finish()
    }
}
