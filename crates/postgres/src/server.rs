//! The two links (sockets) that all connections of a transport share: one for polls, and one for all other requests. So large
//! deliveries delay no send and no renewal.

use std::sync::{Arc, Weak};

use celeriac_broker::{Error, IoRuntime};
use tokio::sync::{Mutex, broadcast};

use crate::consume::Strategy;
use crate::link::{Link, Target};

/// The runtime for all I/O. By default it has its own thread, so that a blocking task delays no renewal of a lease.
pub(crate) static IO: IoRuntime = IoRuntime::new("celeriac-postgres", None);

/// Serves all connections on the current runtime, unless another one does already. Nothing may block this runtime.
///
/// # Panics
/// Outside a runtime.
pub fn serve_here() {
    IO.serve_here();
}

pub(crate) struct Server {
    pub target: Arc<Target>,
    /// The order in which consumers poll their queues.
    pub strategy: Strategy,
    /// Wakes this process's consumers with the name of each queue that it has sent to; an empty name stands for all. A
    /// worker must get its own heartbeats back at once, and the server sends no notification for those.
    pub sent: broadcast::Sender<String>,
    requests: Mutex<Weak<Link>>,
    polls: Mutex<Weak<Link>>,
}

impl Server {
    pub(crate) fn new(target: Target, strategy: Strategy) -> Self {
        let sent = broadcast::Sender::new(128);
        let (requests, polls) = Default::default();
        Server { target: Arc::new(target), strategy, sent, requests, polls }
    }

    /// The link for all but polls. It is opened if necessary, and closes with its last user.
    pub(crate) async fn requests(&self) -> Result<Arc<Link>, Error> {
        self.link(&self.requests).await
    }

    /// The same for polls and notifications.
    pub(crate) async fn polls(&self) -> Result<Arc<Link>, Error> {
        self.link(&self.polls).await
    }

    async fn link(&self, slot: &Mutex<Weak<Link>>) -> Result<Arc<Link>, Error> {
        let mut slot = slot.lock().await;
        if let Some(link) = slot.upgrade().filter(|link| link.is_open()) {
            return Ok(link);
        }
        let link = Link::open(self.target.clone()).await?;
        *slot = Arc::downgrade(&link);
        Ok(link)
    }
}
