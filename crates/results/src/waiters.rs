//! The callers that wait for results in this process. Stores that can notify callers build
//! [`ResultStore::wait`] on this.
//!
//! ```text
//!  wait(id) ── watch ──▶ Waiters ◀── notify(id, Notice) ── the store, when it learns of a new state
//!     ▲                     │
//!     └──────── Notice ─────┘     the waiter fetches the result, unless the notice contains it
//! ```

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use celeriac_broker::lock::lock;
use celeriac_protocol::TaskMeta;
use tokio::sync::{mpsc, watch};

use crate::{Error, ResultStore};

#[derive(Debug, Clone)]
pub(crate) enum Notice {
    /// Nothing yet. The waiter does not fetch before it is told to.
    #[cfg(any(feature = "postgres", feature = "redis"))]
    Idle,
    /// The state may have changed: the waiter fetches it.
    Check,
    /// The final state.
    #[cfg(any(feature = "postgres", feature = "redis"))]
    Ready(Arc<TaskMeta>),
    /// Waiting has failed.
    Failed(Error),
}

/// A task has got its first waiter (`Added`), or has lost its last one (`Removed`).
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Added(String),
    Removed(String),
}

/// The tasks that have waiters. Waiters only see the latest notice of their task.
pub(crate) struct Waiters {
    /// Each with the number of its waiters. The sender's own count changes outside the lock.
    by_id: Mutex<HashMap<String, (watch::Sender<Notice>, usize)>>,
    /// The notice with which the first waiter of a task starts.
    first: Notice,
    /// Tells the Redis store which tasks' channels to subscribe to and unsubscribe from.
    changes: Option<mpsc::UnboundedSender<Change>>,
}

impl Waiters {
    /// New waiters fetch at once.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Waiters { by_id: Mutex::default(), first: Notice::Check, changes: None })
    }

    /// New waiters fetch when they are told to. The store learns from the changes for which tasks it needs
    /// notifications.
    #[cfg(feature = "redis")]
    pub(crate) fn with_changes() -> (Arc<Self>, mpsc::UnboundedReceiver<Change>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let waiters = Waiters { by_id: Mutex::default(), first: Notice::Idle, changes: Some(sender) };
        (Arc::new(waiters), receiver)
    }

    /// New waiters do not fetch. The store looks for the results of all [`ids`](Self::ids).
    #[cfg(feature = "postgres")]
    pub(crate) fn polled() -> Arc<Self> {
        Arc::new(Waiters { by_id: Mutex::default(), first: Notice::Idle, changes: None })
    }

    pub(crate) fn watch(self: &Arc<Self>, id: &str) -> Waiter {
        let mut by_id = self.lock();
        let (sender, count) = by_id.entry(id.to_owned()).or_insert_with(|| {
            self.report(Change::Added(id.to_owned()));
            (watch::Sender::new(self.first.clone()), 0)
        });
        *count += 1;
        Waiter { id: id.to_owned(), notices: sender.subscribe(), waiters: Arc::clone(self) }
    }

    pub(crate) fn notify(&self, id: &str, notice: Notice) {
        if let Some((sender, _)) = self.lock().get(id) {
            sender.send_replace(notice);
        }
    }

    pub(crate) fn notify_all(&self, notice: &Notice) {
        for (sender, _) in self.lock().values() {
            sender.send_replace(notice.clone());
        }
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn has(&self, id: &str) -> bool {
        self.lock().contains_key(id)
    }

    #[cfg(feature = "sqlite")]
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    #[cfg(any(feature = "postgres", feature = "redis"))]
    pub(crate) fn ids(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, (watch::Sender<Notice>, usize)>> {
        lock(&self.by_id)
    }

    /// Must be called with the lock held, so that the changes of a task are in order.
    fn report(&self, change: Change) {
        if let Some(changes) = &self.changes {
            let _ = changes.send(change);
        }
    }
}

/// A caller that waits for a task. Dropping it ends the wait.
pub(crate) struct Waiter {
    id: String,
    notices: watch::Receiver<Notice>,
    waiters: Arc<Waiters>,
}

impl Waiter {
    /// Waits for the final state, and fetches it from `store`.
    pub(crate) async fn ready(mut self, store: &dyn ResultStore) -> Result<TaskMeta, Error> {
        loop {
            let notice = self.notices.borrow_and_update().clone();
            match notice {
                #[cfg(any(feature = "postgres", feature = "redis"))]
                Notice::Idle => {}
                #[cfg(any(feature = "postgres", feature = "redis"))]
                Notice::Ready(meta) => return Ok(Arc::unwrap_or_clone(meta)),
                Notice::Failed(error) => return Err(error),
                Notice::Check => {
                    let meta = store.fetch(&self.id).await?;
                    if meta.state.is_ready() {
                        return Ok(meta);
                    }
                }
            }
            // The sender remains in the map as long as this waiter exists.
            if self.notices.changed().await.is_err() {
                return Err(Error::unavailable(store.display_url(), "the result listener has stopped"));
            }
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut by_id = self.waiters.lock();
        let Some((_, count)) = by_id.get_mut(&self.id) else { return };
        *count -= 1;
        if *count == 0 {
            by_id.remove(&self.id);
            self.waiters.report(Change::Removed(std::mem::take(&mut self.id)));
        }
    }
}
