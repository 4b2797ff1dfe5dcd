//! The handle of a session, which consumes queues of a broker that leases its messages. It sends commands to the task
//! that does the work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};

use super::driver::Command;
use super::queue::LeasedQueues;
use crate::{Claim, Error, Prefetch, Session, Settlement, Subscription};

pub(super) struct LeasedSession {
    pub transport: &'static str,
    pub runtime: Handle,
    pub queues: Arc<dyn LeasedQueues>,
    pub commands: mpsc::UnboundedSender<Command>,
    /// Whether any consumed queue limits how often a message is delivered. The task sets it.
    pub counts_deliveries: Arc<AtomicBool>,
    /// The time up to which the deliveries are surely still leased. The task extends it.
    pub claim: Arc<Claim>,
    /// The task holds the receiver, so this closes when the task has ended.
    pub running: watch::Sender<()>,
}

impl LeasedSession {
    fn send(&self, command: Command) -> Result<(), Error> {
        self.commands.send(command).map_err(|_| Error::Lost("the session is closed".to_owned()))
    }
}

#[async_trait]
impl Session for LeasedSession {
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error> {
        let unsupported = |what| Err(Error::Unsupported { transport: self.transport, what });
        if subscription.offset.is_some() {
            return unsupported("read streams");
        }
        if subscription.exclusive {
            return unsupported("keep other consumers from a queue");
        }
        let (queues, name) = (self.queues.clone(), subscription.queue.clone());
        let opened = self.runtime.spawn(async move { queues.open(&name).await }).await;
        let queue = opened.map_err(|panic| Error::Lost(panic.to_string()))??;
        self.send(Command::Subscribe(subscription.clone(), queue))
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        let (done, finished) = oneshot::channel();
        self.send(Command::Unsubscribe(queue.to_owned(), done))?;
        let _ = finished.await;
        Ok(())
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        self.send(Command::SetPrefetch(prefetch))
    }

    fn counts_deliveries(&self) -> bool {
        self.counts_deliveries.load(Ordering::Relaxed)
    }

    fn claim(&self) -> Option<Arc<Claim>> {
        Some(self.claim.clone())
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        self.send(Command::Settle(settlements.to_vec()))
    }

    async fn close(&self) {
        let _ = self.send(Command::Close);
        self.running.closed().await;
    }
}
