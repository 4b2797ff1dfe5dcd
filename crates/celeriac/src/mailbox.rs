//! A temporary queue for replies, on the connection that the app publishes by.

use std::sync::Arc;

use celeriac_broker::{
    Connection, Delivery, Error, Event, Inbox, Prefetch, PublisherConnection, Session, Settlement,
    Subscription, Topology,
};
use tokio::time::{Instant, timeout_at};

/// The most replies that wait here unread.
const PREFETCH: u16 = 100;

/// A queue that receives replies.
pub(crate) struct Mailbox {
    pub(crate) connection: Arc<dyn Connection>,
    session: Arc<dyn Session>,
    inbox: Inbox,
    queue: String,
}

impl Mailbox {
    /// Declares a topology and consumes its first queue. The connection may turn out to be lost if it was
    /// idle: like kombu, this tries once more.
    pub(crate) async fn open(publisher: &PublisherConnection, topology: &Topology) -> Result<Self, Error> {
        match Mailbox::try_open(publisher, topology).await {
            Err(Error::Lost(_)) => Mailbox::try_open(publisher, topology).await,
            opened => opened,
        }
    }

    async fn try_open(publisher: &PublisherConnection, topology: &Topology) -> Result<Self, Error> {
        let queue = &topology.queues[0].name;
        let connection = publisher.connection().await?;
        let opened = async {
            connection.declare(&topology.clone().exclusive_where_needed(&*connection)).await?;
            let (session, inbox) = connection.open_session(Prefetch::Queue(PREFETCH)).await?;
            session.subscribe(&Subscription::new(queue)).await?;
            Ok((session, inbox))
        }
        .await;
        publisher.note_outcome(&connection, &opened);
        let (session, inbox) = opened?;
        Ok(Mailbox { connection, session, inbox, queue: queue.to_owned() })
    }

    /// The next reply, or `None` at the deadline.
    pub(crate) async fn next(&mut self, deadline: Instant) -> Result<Option<Delivery>, Error> {
        let Ok(event) = timeout_at(deadline, self.inbox.recv()).await else { return Ok(None) };
        let delivery = match event {
            Some(Event::Delivery(delivery)) => delivery,
            Some(Event::Lost(error)) => return Err(error),
            Some(Event::Cancelled { .. }) | None => {
                return Err(Error::Lost("the reply queue no longer exists".to_owned()));
            }
        };
        self.session.settle(&[Settlement::Ack(delivery.tag)]).await?;
        Ok(Some(delivery))
    }

    /// Deletes the queue.
    pub(crate) async fn close(&self) {
        self.session.close().await;
        // If this fails, the queue expires a little later.
        let _ = self.connection.delete_queue(&self.queue).await;
    }
}
