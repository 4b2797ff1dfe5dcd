//! The code of a task with its arguments.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use celeriac_protocol::Value;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;

use super::error::TaskError;

/// A task with its arguments, ready to run.
pub enum Run {
    /// Runs on the async runtime and is dropped to cancel it.
    Async(BoxFuture<'static, Result<Value, TaskError>>),
    /// Runs on its own thread and cannot be stopped.
    Blocking(Box<dyn FnOnce() -> Result<Value, TaskError> + Send>),
}

/// The outcome of the code, or its panic.
pub(crate) type Caught = Result<Result<Value, TaskError>, Box<dyn Any + Send>>;

impl Run {
    /// Runs the code inside the caller's span. A panic is a failure.
    pub(super) async fn outcome(self) -> Result<Value, TaskError> {
        let caught = match self {
            Run::Async(future) => AssertUnwindSafe(future).catch_unwind().await,
            Run::Blocking(code) => {
                let span = tracing::Span::current();
                BlockingCode::spawn(move || span.in_scope(code)).join().await
            }
        };
        caught.unwrap_or_else(TaskError::of_panic)
    }
}

/// Blocking code. If it is dropped before a thread is free, the code never runs.
pub(crate) struct BlockingCode(JoinHandle<Caught>);

impl BlockingCode {
    pub(crate) fn spawn(code: impl FnOnce() -> Result<Value, TaskError> + Send + 'static) -> Self {
        BlockingCode(tokio::task::spawn_blocking(move || catch_unwind(AssertUnwindSafe(code))))
    }

    pub(crate) async fn join(mut self) -> Caught {
        (&mut self.0).await.unwrap_or_else(|error| Err(Box::new(error.to_string())))
    }
}

impl Drop for BlockingCode {
    fn drop(&mut self) {
        self.0.abort();
    }
}
