//! Holds the connection that consumes, and tells the worker when it is lost.
//!
//! Each connection has a number, its *generation*. A report of a loss counts only if it carries the current one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_broker::{Connection, Error, Offset, Subscription, Topology, Transport};
use tokio::sync::{mpsc, watch};

use super::disconnects::DisconnectReporter;
use super::mailboxes::{Mailbox, Mailboxes};

/// The connection that consumes, which is replaced after each loss.
pub(crate) struct BrokerConnection {
    pub(crate) transport: Arc<dyn Transport>,
    current: Mutex<Option<Arc<dyn Connection>>>,
    /// The number of connections so far.
    generation: watch::Sender<u64>,
    reports: mpsc::UnboundedSender<(u64, Error)>,
    disconnects: tokio::sync::Mutex<mpsc::UnboundedReceiver<(u64, Error)>>,
    /// The session for the queues of remote control, events and gossip. A [`Mailbox`] reads one such queue.
    mailboxes: tokio::sync::Mutex<Option<Mailboxes>>,
    /// Whether the last connection was lost because the broker was unavailable, as far as this worker can
    /// tell. Other workers have lost theirs too, then.
    broker_was_down: AtomicBool,
}

impl BrokerConnection {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Self {
        let (reports, disconnects) = mpsc::unbounded_channel();
        BrokerConnection {
            transport,
            current: Mutex::default(),
            generation: watch::Sender::new(0),
            reports,
            disconnects: disconnects.into(),
            mailboxes: tokio::sync::Mutex::default(),
            broker_was_down: AtomicBool::new(false),
        }
    }

    /// Fails with [`Error::Lost`] while there is none.
    pub(crate) fn current(&self) -> Result<Arc<dyn Connection>, Error> {
        let connection = lock(&self.current).clone();
        connection.ok_or_else(|| Error::Lost("not connected".to_owned()))
    }

    /// Replaces the connection. Reports about earlier ones are ignored from now on.
    pub(crate) fn replace(&self, connection: Arc<dyn Connection>) {
        let mut current = lock(&self.current);
        self.generation.send_modify(|generation| *generation += 1);
        *current = Some(connection);
    }

    /// The number of connections after the first.
    pub(crate) fn reconnects(&self) -> u64 {
        self.generation.borrow().saturating_sub(1)
    }

    /// Waits until the worker has connected, and has then reconnected this many times.
    pub(crate) async fn reached(&self, reconnects: u64) {
        // This cannot fail: `self` holds the sender.
        drop(self.generation.subscribe().wait_for(|generation| *generation > reconnects).await);
    }

    /// Returns the means to report the loss of the current connection.
    pub(crate) fn reporter(&self) -> DisconnectReporter {
        DisconnectReporter { generation: *self.generation.borrow(), reports: self.reports.clone() }
    }

    /// Waits until the current connection is lost, and returns the reason.
    pub(crate) async fn lost(&self) -> Error {
        let mut disconnects = self.disconnects.lock().await;
        while let Some((generation, error)) = disconnects.recv().await {
            if generation == *self.generation.borrow() {
                return error;
            }
        }
        // This is never reached: `self` holds a sender.
        std::future::pending().await
    }

    pub(crate) fn broker_was_down(&self) -> bool {
        self.broker_was_down.load(Ordering::Relaxed)
    }

    pub(crate) fn set_broker_was_down(&self, was_down: bool) {
        self.broker_was_down.store(was_down, Ordering::Relaxed);
    }

    /// Declares a topology with one queue and opens a mailbox for it. All mailboxes share one session.
    pub(crate) async fn listen(&self, topology: &Topology) -> Result<Mailbox, Error> {
        self.listen_from(topology, None).await
    }

    /// Like [`listen`](Self::listen), with the offset at which a stream is read.
    pub(crate) async fn listen_from(
        &self,
        topology: &Topology,
        offset: Option<Offset>,
    ) -> Result<Mailbox, Error> {
        let subscription = Subscription { offset, ..Subscription::new(&topology.queues[0].name) };
        let connection = self.current()?;
        let mut slot = self.mailboxes.lock().await;
        let mailboxes = match slot.take() {
            Some(mailboxes) => mailboxes,
            None => Mailboxes::open(&*connection, self.reporter()).await?,
        };
        let mailbox = slot.insert(mailboxes).subscribe(&*connection, topology, subscription).await;
        // A queue that is missing right after its declaration has expired: the broker is slow. A new
        // connection tries again.
        mailbox.map_err(|error| match error {
            Error::NotFound(_) => Error::Lost(error.to_string()),
            error => error,
        })
    }

    pub(crate) async fn close_mailboxes(&self) {
        let mailboxes = self.mailboxes.lock().await.take();
        if let Some(mailboxes) = mailboxes {
            mailboxes.close().await;
        }
    }
}
