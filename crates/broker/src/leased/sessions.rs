//! Opens the sessions of a connection to a broker that leases its messages, and ends them together with the connection.
//! Each session is a task that consumes queues, and a handle that sends it commands.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::driver::{Driver, Ended, end};
use super::queue::LeasedQueues;
use super::session::LeasedSession;
use crate::{Error, Inbox, Prefetch, Session};

/// The sessions of one [`Connection`](crate::Connection), which close when this is dropped. They can acknowledge a
/// delivery without freeing its place in the prefetch count ([`kept_places`](crate::Capabilities::kept_places)).
pub struct Sessions {
    transport: &'static str,
    runtime: Handle,
    queues: Arc<dyn LeasedQueues>,
    close_timeout: Duration,
    /// Why the connection has ended. Each session watches it, and sets it when it fails.
    ended: Ended,
    /// The task of each session holds a receiver, so this closes when all have ended.
    running: watch::Sender<()>,
}

impl Sessions {
    /// `transport` is the name for errors. All calls of `queues` run on `runtime`. A session that closes waits
    /// at most `close_timeout` for its last requests.
    pub fn new(
        transport: &'static str,
        runtime: Handle,
        queues: Arc<dyn LeasedQueues>,
        close_timeout: Duration,
    ) -> Self {
        let (ended, running) = (Ended::new(None), watch::Sender::new(()));
        Sessions { transport, runtime, queues, close_timeout, ended, running }
    }

    pub fn open(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        self.check()?;
        let (events, inbox) = mpsc::unbounded_channel();
        let (commands, received) = mpsc::unbounded_channel();
        let running = watch::Sender::new(());
        // Dropping these receivers tells the handle and the connection that the task has ended.
        let guards = (running.subscribe(), self.running.subscribe());
        let driver = Driver::new(prefetch, events);
        // The task tells its handle whether a queue limits redeliveries, and until when the leases surely hold.
        let (counts_deliveries, claim) = (driver.counts_deliveries.clone(), driver.claim.clone());
        let driver = driver.run(received, self.ended.clone(), self.close_timeout);
        self.runtime.spawn(async move {
            driver.await;
            drop(guards);
        });
        let (runtime, queues) = (self.runtime.clone(), self.queues.clone());
        let transport = self.transport;
        let session =
            LeasedSession { transport, runtime, queues, commands, counts_deliveries, claim, running };
        Ok((Arc::new(session), inbox))
    }

    /// Fails with [`Error::Lost`] once the connection has ended.
    pub fn check(&self) -> Result<(), Error> {
        match self.ended.borrow().clone() {
            None => Ok(()),
            Some(lost @ Error::Lost(_)) => Err(lost),
            Some(other) => Err(Error::Lost(other.to_string())),
        }
    }

    /// Waits until the connection is closed or a session has failed, and returns the reason.
    pub async fn closed(&self) -> Error {
        let mut ended = self.ended.subscribe();
        let reason = ended.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).unwrap_or_else(closed)
    }

    /// Closes all sessions, and waits until they have released their messages.
    pub async fn close(&self) {
        end(&self.ended, closed());
        self.running.closed().await;
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        end(&self.ended, closed());
    }
}

fn closed() -> Error {
    Error::Lost("the connection is closed".to_owned())
}
