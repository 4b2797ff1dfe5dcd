//! The executor of a worker with what belongs to it.

use std::sync::Arc;

use super::autoscaler::Autoscaler;
use super::backend::Backend;
use super::executor::Executor;

/// The executor of a worker with what belongs to it.
pub(crate) struct Pool {
    pub(crate) executor: Arc<dyn Executor>,
    /// Resizes the executor, with `--autoscale`.
    pub(crate) autoscaler: Option<Arc<Autoscaler>>,
    /// Stores the state of tasks that the executor does not run.
    pub(crate) backend: Arc<dyn Backend>,
    /// Whether the prefetch count may follow the durations of the tasks.
    pub(crate) prefetches_by_time: bool,
    /// Whether its tasks are written in Rust.
    pub(crate) is_native: bool,
}

impl Pool {
    /// Resizes the executor for its load, and [wakes](Executor::wake) it.
    pub(crate) fn wake(&self) -> bool {
        self.autoscaler.iter().for_each(|autoscaler| autoscaler.turn());
        self.executor.wake()
    }

    /// Stops resizing the executor, and [cancels](Executor::cancel) its tasks.
    pub(crate) async fn cancel(&self) {
        self.autoscaler.iter().for_each(|autoscaler| autoscaler.stop());
        self.executor.cancel().await;
    }

    /// The most tasks that can run at once, also after the pool has grown.
    pub(crate) fn max_concurrency(&self) -> usize {
        let max = self.autoscaler.as_ref().map(|autoscaler| autoscaler.bounds().max);
        max.unwrap_or_else(|| self.executor.concurrency())
    }
}
