//! Shutdown requests.

use std::sync::Arc;

use tokio::sync::watch;

/// How a worker ends. A later variant is stronger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Shutdown {
    /// No shutdown is requested.
    #[default]
    No,
    /// Take no more tasks and finish those that run.
    Warm,
    /// Cancel the running tasks after `worker_soft_shutdown_timeout`.
    Cold,
    /// Cancel the running tasks now.
    Now,
}

/// Requests the shutdown of a worker. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct ShutdownHandle(Arc<watch::Sender<Shutdown>>);

impl ShutdownHandle {
    /// Requests a shutdown. A request that is weaker than an earlier one has no effect.
    pub fn request(&self, shutdown: Shutdown) {
        self.0.send_if_modified(|current| {
            let stronger = shutdown > *current;
            *current = shutdown.max(*current);
            stronger
        });
    }

    /// The strongest request so far.
    pub fn current(&self) -> Shutdown {
        *self.0.borrow()
    }

    /// Waits until at least this shutdown is requested. The future does not borrow the handle.
    pub fn reached(&self, shutdown: Shutdown) -> impl Future<Output = ()> + Send + use<> {
        let sender = self.0.clone();
        async move {
            // This cannot fail while the sender lives.
            let _ = sender.subscribe().wait_for(|current| *current >= shutdown).await;
        }
    }
}
