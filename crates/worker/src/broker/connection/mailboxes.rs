//! The session for everything except tasks: remote control, events and messages of the cluster. Each of its queues has a
//! [`Mailbox`], so that each step reads only its own messages.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{
    Connection, Delivery, Error, Event, Inbox, Prefetch, Session, Settlement, Subscription, Topology,
};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::disconnects::DisconnectReporter;
use crate::base::log_target;

/// The prefetch limit of each queue, so that a slow reader only slows down itself. The leader of a cluster
/// receives the heartbeats of a thousand workers, from a broker that may need a second to process an
/// acknowledgement.
const PREFETCH: u16 = 512;
/// The most messages of a queue that are settled together.
const BATCH: usize = 32;
/// The longest time that a message waits to be settled with others. RabbitMQ's `consumer_timeout` may be as short
/// as a minute.
const OLDEST: Duration = Duration::from_secs(30);

pub(super) struct Mailboxes {
    session: Arc<dyn Session>,
    routes: Arc<Routes>,
    routing: JoinHandle<()>,
}

/// The mailboxes by queue.
type Routes = Mutex<HashMap<String, mpsc::UnboundedSender<Delivery>>>;

impl Mailboxes {
    pub(super) async fn open(
        connection: &dyn Connection,
        reporter: DisconnectReporter,
    ) -> Result<Self, Error> {
        let (session, inbox) = connection.open_session(Prefetch::Queue(PREFETCH)).await?;
        let routes = Arc::<Routes>::default();
        let routing = tokio::spawn(route(inbox, session.clone(), routes.clone(), reporter));
        Ok(Mailboxes { session, routes, routing })
    }

    /// Declares a queue and opens a mailbox for it.
    pub(super) async fn subscribe(
        &self,
        connection: &dyn Connection,
        topology: &Topology,
        subscription: Subscription,
    ) -> Result<Mailbox, Error> {
        // The queue is consumed before it is bound, if the broker allows that order: Celery's queues expire while
        // nobody consumes them, and a broker on which a thousand workers start may need seconds for each step.
        let mut first = topology.clone().exclusive_where_needed(connection);
        let bindings =
            if connection.binds_existing_queues() { std::mem::take(&mut first.bindings) } else { Vec::new() };
        connection.declare(&first).await?;
        let (sender, deliveries) = mpsc::unbounded_channel();
        lock(&self.routes).insert(subscription.queue.clone(), sender);
        if let Err(error) = self.session.subscribe(&subscription).await {
            lock(&self.routes).remove(&subscription.queue);
            return Err(error);
        }
        let mailbox = Mailbox {
            queue: subscription.queue,
            session: self.session.clone(),
            routes: self.routes.clone(),
            deliveries,
            unsettled: Vec::new(),
            since: None,
        };
        if let Err(error) = connection.declare(&Topology { bindings, ..Topology::default() }).await {
            mailbox.close().await;
            return Err(error);
        }
        Ok(mailbox)
    }

    pub(super) async fn close(self) {
        self.routing.abort();
        self.session.close().await;
    }
}

/// The messages of one queue. Settle each with [`done`](Mailbox::done) or [`done_soon`](Mailbox::done_soon). These fail only
/// with [`Error::Lost`].
pub(crate) struct Mailbox {
    queue: String,
    session: Arc<dyn Session>,
    routes: Arc<Routes>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    /// Messages that were read and are not settled yet, and when the first one was.
    unsettled: Vec<Settlement>,
    since: Option<Instant>,
}

impl Mailbox {
    /// The next message; `None` when the session is lost.
    pub(crate) async fn recv(&mut self) -> Option<Delivery> {
        if let Some(since) = self.since {
            match timeout_at(since + OLDEST, self.deliveries.recv()).await {
                Ok(delivery) => return delivery,
                // If the session is lost, the next `recv` returns `None`.
                Err(_) => drop(self.settle_all().await),
            }
        }
        self.deliveries.recv().await
    }

    /// Settles a message now.
    pub(crate) async fn done(&self, tag: u64) -> Result<(), Error> {
        self.session.settle(&[Settlement::Ack(tag)]).await
    }

    /// Settles a message soon, together with others: a settlement costs the broker and the worker as much as
    /// a message. Only for queues that are deleted with the connection, so that no message is delivered
    /// again.
    pub(crate) async fn done_soon(&mut self, tag: u64) -> Result<(), Error> {
        self.unsettled.push(Settlement::Ack(tag));
        if self.unsettled.len() < BATCH && self.since.get_or_insert_with(Instant::now).elapsed() < OLDEST {
            return Ok(());
        }
        self.settle_all().await
    }

    /// Like [`done_soon`](Self::done_soon), but the batch is settled as soon as no further message waits in the
    /// mailbox.
    pub(crate) async fn done_with_waiting(&mut self, tag: u64) -> Result<(), Error> {
        self.done_soon(tag).await?;
        if self.deliveries.is_empty() && !self.unsettled.is_empty() {
            self.settle_all().await
        } else {
            Ok(())
        }
    }

    async fn settle_all(&mut self) -> Result<(), Error> {
        self.since = None;
        self.session.settle(&std::mem::take(&mut self.unsettled)).await
    }

    pub(crate) async fn close(self) {
        lock(&self.routes).remove(&self.queue);
        // Messages that were read must not be delivered again with the others.
        if !self.unsettled.is_empty() {
            let _ = self.session.settle(&self.unsettled).await;
        }
        if let Err(error) = self.session.unsubscribe(&self.queue).await {
            tracing::debug!(target: log_target::MAILBOXES, "cannot stop consuming {}: {error}", self.queue);
        }
    }
}

async fn route(
    mut inbox: Inbox,
    session: Arc<dyn Session>,
    routes: Arc<Routes>,
    reporter: DisconnectReporter,
) {
    while let Some(event) = inbox.recv().await {
        match event {
            Event::Delivery(delivery) => {
                let tag = delivery.tag;
                let route = lock(&routes).get(&*delivery.queue).cloned();
                let taken = route.is_some_and(|route| route.send(delivery).is_ok());
                // A message whose mailbox is closed is discarded.
                if !taken && session.settle(&[Settlement::Ack(tag)]).await.is_err() {
                    return;
                }
            }
            Event::Cancelled { queue } => {
                if lock(&routes).remove(&queue).is_some() {
                    return reporter
                        .report(Error::Lost(format!("the broker cancelled the consumer of {queue}")));
                }
            }
            Event::Lost(error) => return reporter.report(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use celeriac_broker::{Address, MemoryTransport, Queue, Transport};
    use celeriac_protocol::Message;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn messages_are_settled_in_time_without_further_ones() {
        let transport = MemoryTransport::new();
        let connection = transport.connect().await.unwrap();
        let reporter = DisconnectReporter { generation: 0, reports: mpsc::unbounded_channel().0 };
        let mailboxes = Mailboxes::open(&*connection, reporter).await.unwrap();
        let topology = Topology { queues: vec![Queue::new("deliveries")], ..Topology::default() };
        let opened = mailboxes.subscribe(&*connection, &topology, Subscription::new("deliveries")).await;
        let mut mailbox = opened.unwrap();
        connection.publish(&Address::queue("deliveries"), Message::default()).await.unwrap();
        let delivery = mailbox.recv().await.unwrap();
        mailbox.done_soon(delivery.tag).await.unwrap();
        assert!(timeout(2 * OLDEST, mailbox.recv()).await.is_err());
        // An unsettled message would be in the queue again.
        connection.close().await;
        let other = transport.connect().await.unwrap();
        assert_eq!(other.queue_len("deliveries").await.unwrap(), 0);
    }
}
