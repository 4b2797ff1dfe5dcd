//! The consumed queues, and the channel to the task that consumes them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use celeriac_broker::lock::lock;
use tokio::sync::mpsc;

use crate::broker::topology::TaskQueue;
use crate::dispatch::Prefetching;

/// The most queues whose pause is known.
const MAX_PAUSES: usize = 1000;
/// The longest name of such a queue, in bytes.
const MAX_NAME: usize = 1024;

/// Notes whether a queue is paused. Returns false beyond the limits. A full map first drops its resumed queues.
pub(crate) fn note_pause(pauses: &mut BTreeMap<String, bool>, queue: &str, is_paused: bool) -> bool {
    if pauses.len() >= MAX_PAUSES {
        pauses.retain(|name, is_paused| *is_paused && name != queue);
    }
    let fits = pauses.len() < MAX_PAUSES && queue.len() <= MAX_NAME;
    pauses.extend(fits.then(|| (queue.to_owned(), is_paused)));
    fits
}

/// The queues that the worker consumes. Remote control changes them.
#[derive(Default)]
pub(crate) struct ConsumedQueues {
    queues: Mutex<Vec<TaskQueue>>,
    /// Locked before `queues`.
    pauses: Mutex<Pauses>,
    /// The channel to the delivery loop (`consume/delivery_loop.rs`), while it runs.
    changes: Mutex<Option<mpsc::UnboundedSender<Change>>>,
    /// The current prefetch limit and its parts, for `inspect stats`.
    prefetching: Mutex<Prefetching>,
    /// The prefetch count that a bootstep has set.
    fixed_prefetch: Mutex<Option<u16>>,
}

#[derive(Default)]
struct Pauses {
    /// Whether each queue is paused, as far as anybody has said so.
    known: BTreeMap<String, bool>,
    /// The paused queues that the worker consumes again when they are resumed.
    waiting: Vec<TaskQueue>,
}

/// A change by remote control that affects the delivery loop.
#[derive(Debug)]
pub(crate) enum Change {
    AddQueue(Box<TaskQueue>),
    CancelQueue(String),
    /// Another number of tasks can run at once, or be prefetched.
    Concurrency,
    /// A test has moved the clock.
    Clock,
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

    pub(crate) fn all(&self) -> Vec<TaskQueue> {
        self.lock().clone()
    }

    /// The number of queues, with the paused ones.
    pub(crate) fn count(&self) -> usize {
        let pauses = lock(&self.pauses);
        pauses.waiting.len() + self.lock().len()
    }

    /// Consumes a queue too, now or after its pause.
    pub(crate) fn add(&self, queue: TaskQueue) {
        self.place(&mut lock(&self.pauses), queue);
    }

    /// Stops consuming a queue for good.
    pub(crate) fn cancel(&self, name: &str) {
        self.take(&mut lock(&self.pauses), name);
    }

    /// Pauses or resumes a queue, which need not be one of this worker. Returns false if that exceeds the limits.
    pub(crate) fn set_paused(&self, name: &str, is_paused: bool) -> bool {
        let pauses = &mut *lock(&self.pauses);
        let was_paused = pauses.known.get(name) == Some(&true);
        let is_noted = note_pause(&mut pauses.known, name, is_paused);
        if is_noted
            && is_paused != was_paused
            && let Some(queue) = self.take(pauses, name)
        {
            self.place(pauses, queue);
        }
        is_noted
    }

    pub(crate) fn pauses(&self) -> BTreeMap<String, bool> {
        lock(&self.pauses).known.clone()
    }

    /// Starts consuming a queue, or sets it aside if it is paused. Does nothing if the worker has the queue already.
    fn place(&self, pauses: &mut Pauses, queue: TaskQueue) {
        let (mut queues, name) = (self.lock(), queue.name());
        if queues.iter().chain(&pauses.waiting).any(|known| known.name() == name) {
            return;
        }
        if pauses.known.get(name) == Some(&true) {
            tracing::warn!(
                "Canceling queue {name}: it is paused until `celeriac control resume_queue {name}`"
            );
            pauses.waiting.push(queue);
        } else {
            queues.push(queue.clone());
            self.notify(Change::AddQueue(Box::new(queue)));
        }
    }

    /// Removes a queue from the consumed or the paused ones, and returns it.
    fn take(&self, pauses: &mut Pauses, name: &str) -> Option<TaskQueue> {
        let remove = |queues: &mut Vec<TaskQueue>| {
            queues.iter().position(|queue| queue.name() == name).map(|at| queues.remove(at))
        };
        let consumed = remove(&mut self.lock());
        consumed
            .inspect(|_| self.notify(Change::CancelQueue(name.to_owned())))
            .or_else(|| remove(&mut pauses.waiting))
    }

    /// Opens the channel for changes, which replaces the one of an earlier delivery loop.
    pub(crate) fn receive_changes(&self) -> mpsc::UnboundedReceiver<Change> {
        let (sender, receiver) = mpsc::unbounded_channel();
        *lock(&self.changes) = Some(sender);
        receiver
    }

    /// Passes a change on to the delivery loop. While there is none, the next loop starts with the changed state.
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
