//! The executor of a worker, with its autoscaler, its backend and its outbox.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::autoscaler::Autoscaler;
use super::backend::Backend;
use super::executor::Executor;
use crate::base::outbox::Outbox;

/// How long the writes of cancelled tasks may take.
const LAST_WRITES: Duration = Duration::from_secs(5);

pub(crate) struct Pool {
    pub(crate) executor: Arc<dyn Executor>,
    /// Resizes the executor, with `--autoscale`.
    pub(crate) autoscaler: Option<Arc<Autoscaler>>,
    /// Stores the state of tasks that the executor does not run.
    pub(crate) backend: Arc<dyn Backend>,
    /// Repeats the last writes of tasks, such as results and callbacks, until they succeed.
    pub(crate) outbox: Arc<Outbox>,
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
        // Cancelled tasks may still write, so the outbox stays open for a while. Closing it ends the writes that hang.
        let mut cancel = pin!(self.executor.cancel());
        let is_cancelled = timeout(LAST_WRITES, &mut cancel).await.is_ok();
        self.outbox.close().await;
        if !is_cancelled {
            cancel.await;
        }
    }

    /// The most tasks that can run at once, also after the pool has grown.
    pub(crate) fn max_concurrency(&self) -> usize {
        let max = self.autoscaler.as_ref().map(|autoscaler| autoscaler.bounds().max);
        max.unwrap_or_else(|| self.executor.concurrency())
    }
}
