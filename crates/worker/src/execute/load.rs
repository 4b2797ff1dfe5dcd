//! The number of requests that the executor of native tasks has taken and not ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct Load {
    count: AtomicUsize,
    empty: Notify,
}

/// Counts a request until this is dropped, also when its runner is aborted.
pub(super) struct Loaded(Arc<Load>);

impl Load {
    pub(super) fn add(self: &Arc<Self>) -> Loaded {
        self.count.fetch_add(1, Ordering::AcqRel);
        Loaded(self.clone())
    }

    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Waits until there is no request.
    pub(super) async fn empty(&self) {
        loop {
            let empty = self.empty.notified(); // gets each `notify_waiters` from here on
            if self.count() == 0 {
                return;
            }
            empty.await;
        }
    }
}

impl Drop for Loaded {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.empty.notify_waiters();
        }
    }
}
