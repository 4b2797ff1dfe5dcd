//! Bounds the threads of blocking tasks that run on after their hard time limit or a revoke.
//!
//! The worker tolerates as many such threads as it has slots. Beyond that, a slot waits before its next task. It does
//! not wait for long: a thread that hangs forever costs only memory, and must not stop the worker.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, oneshot};

const MAX_WAIT: Duration = Duration::from_secs(30);

/// Closes when the blocking code of a task has returned.
pub(super) type ThreadEnd = oneshot::Receiver<()>;

pub(super) struct Overruns(Arc<Semaphore>);

impl Overruns {
    pub(super) fn new(concurrency: usize) -> Self {
        Overruns(Arc::new(Semaphore::new(concurrency.clamp(1, Semaphore::MAX_PERMITS))))
    }

    /// Returns when the slot of a settled task may start its next one.
    pub(super) async fn make_room(&self, mut thread: ThreadEnd, label: impl Fn() -> String) {
        if thread.try_recv() != Err(TryRecvError::Empty) {
            return;
        }
        if self.0.available_permits() == 0 {
            tracing::warn!(
                "Task {} runs on, so its slot waits; blocking code has to check is_terminated",
                label()
            );
        }
        let allowance = tokio::select! {
            _ = &mut thread => return,
            allowance = self.0.clone().acquire_owned() => allowance,
            () = tokio::time::sleep(MAX_WAIT) => {
                return tracing::error!("Task {} hangs: only a restart of the worker frees its thread", label());
            }
        };
        // The thread counts against the bound until it ends.
        tokio::spawn(async move { drop((thread.await, allowance)) });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slot_waits_for_a_spare_place_but_not_forever() {
        let overruns = Overruns::new(1);
        for (runs_on, waits) in [(10, 0), (3, 3), (1000, 7), (1000, 30)] {
            let ((running, end), begun) = (oneshot::channel(), Instant::now());
            tokio::spawn(async move { drop((sleep(Duration::from_secs(runs_on)).await, running)) });
            overruns.make_room(end, String::new).await;
            assert_eq!(begun.elapsed().as_secs(), waits);
        }
    }
}
