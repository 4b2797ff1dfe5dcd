//! The consumed queues, and the channel to the task that consumes them.

use std::sync::{Mutex, MutexGuard};

use tokio::sync::mpsc;

use crate::base::lock::lock;
use crate::broker::topology::TaskQueue;
use crate::dispatch::Prefetching;

/// The queues that the worker consumes. Remote control changes them.
#[derive(Default)]
pub(crate) struct ConsumedQueues {
    queues: Mutex<Vec<TaskQueue>>,
    /// The channel to the delivery loop (`consume/delivery_loop.rs`), while it runs.
    changes: Mutex<Option<mpsc::UnboundedSender<Change>>>,
    prefetching: Mutex<Prefetching>,
    /// The prefetch count that a step has set.
    fixed_prefetch: Mutex<Option<u16>>,
}

/// A change by remote control that affects the delivery loop.
#[derive(Debug)]
pub(crate) enum Change {
    /// Consume this queue too.
    AddQueue(Box<TaskQueue>),
    /// Stop consuming the queue with this name.
    CancelQueue(String),
    /// Another number of tasks can run at once, or be prefetched.
    Concurrency,
    /// The rate limit of this task has changed.
    RateLimit(String),
}

impl ConsumedQueues {
    pub(crate) fn new(queues: Vec<TaskQueue>) -> Self {
        ConsumedQueues { queues: Mutex::new(queues), ..ConsumedQueues::default() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<TaskQueue>> {
        lock(&self.queues)
    }

    /// The current queues.
    pub(crate) fn all(&self) -> Vec<TaskQueue> {
        self.lock().clone()
    }

    /// Opens the channel for changes, which replaces the one of an earlier delivery loop.
    pub(crate) fn receive_changes(&self) -> mpsc::UnboundedReceiver<Change> {
        let (sender, receiver) = mpsc::unbounded_channel();
        *lock(&self.changes) = Some(sender);
        receiver
    }

    /// Passes a change on to the delivery loop. While there is none, the next one starts with the changed
    /// state.
    pub(crate) fn notify(&self, change: Change) {
        if let Some(changes) = &*lock(&self.changes) {
            let _ = changes.send(change);
        }
    }

    pub(crate) fn fixed_prefetch(&self) -> Option<u16> {
        *lock(&self.fixed_prefetch)
    }

    pub(crate) fn set_fixed_prefetch(&self, count: Option<u16>) {
        *lock(&self.fixed_prefetch) = count;
        self.notify(Change::Concurrency);
    }

    pub(crate) fn prefetching(&self) -> Prefetching {
        *lock(&self.prefetching)
    }

    pub(crate) fn set_prefetching(&self, prefetching: Prefetching) {
        *lock(&self.prefetching) = prefetching;
    }
}
