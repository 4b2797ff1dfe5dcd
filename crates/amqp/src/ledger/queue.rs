//! The queue of a ledger, and the channel that consumes it.
//!
//! The broker delivers to one of its consumers at a time, which is the holder. The queue's messages are *entries*. The
//! *log* is those that store the ledger's table, and the holder leaves them unacknowledged for its successor. A
//! *marker* is an entry without data.

use std::sync::Arc;

use celeriac_broker::ledger::{Purpose, UNUSED};
use celeriac_broker::{Address, Error, Queue, QueueKind, Subscription};
use celeriac_protocol::{Message, Properties};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::log::Entry;
use crate::client::{Channel, Delivered, Notice};
use crate::link::{GRACE, Link, REQUEST_TIMEOUT, as_loss};
use crate::publish::Publishers;
use crate::wire::method;

/// The largest prefetch count that a quorum queue allows. The broker's default may be too low for the whole log.
const PREFETCH: u16 = 2000;

/// The id in the marker of a process that has created the queue.
pub(super) const CREATED: &str = "created";

/// The tag of a delivery, and its content if that is an entry.
pub(super) type Delivery = (u64, Option<Entry>);

/// The queue of the ledger with this name. Its arguments must not change: RabbitMQ compares them with the stored queue's.
pub(crate) fn declaration(name: &str, purpose: Purpose) -> Queue {
    let mut queue = Queue::new(format!("celeriac.ledger.{name}"));
    queue.kind = QueueKind::Quorum;
    // A ledger that only elects a leader stores nothing of value, so the broker may delete it when it is unused.
    queue.expires = (purpose == Purpose::Election).then_some(UNUSED);
    queue.arguments.insert("x-single-active-consumer", true);
    // Each change of the holder counts as a failed delivery, and RabbitMQ 4 would drop the log after 20 of them.
    queue.arguments.insert("x-delivery-limit", i64::from(i32::MAX));
    queue
}

pub(crate) struct Declared {
    pub name: String,
    pub purpose: Purpose,
    /// Whether it was missing before.
    pub is_new: bool,
    /// Whether the broker has policies that delay returned messages.
    pub may_delay: bool,
}

pub(super) struct LedgerQueue {
    pub name: String,
    pub is_new: bool,
    pub may_delay: bool,
    link: Link,
    channel: Channel,
    pub publishers: Arc<Publishers>,
    deliveries: mpsc::UnboundedReceiver<Delivered>,
    /// Why the broker has ended the consumer or its channel.
    ends: mpsc::UnboundedReceiver<Notice>,
}

impl LedgerQueue {
    /// Becomes a consumer of the queue, active or waiting. This has to run on the I/O thread.
    pub(super) async fn consume(
        link: Link,
        publishers: Arc<Publishers>,
        declared: Declared,
    ) -> Result<Self, Error> {
        let Declared { name, is_new, may_delay, .. } = declared;
        let (end, ends) = mpsc::unbounded_channel();
        let channel = link.open_channel(move |notice| drop(end.send(notice))).await?;
        // Consuming a queue that is still being created would end this connection. So a marker goes first, whose
        // confirm shows that the queue runs. A queue with messages or consumers is known to run, and gets no marker: at
        // its length limit it would refuse the marker, or drop the log to make room.
        if is_new || counts(&link, &channel, &name).await? == (0, 0) {
            let id = if is_new { CREATED } else { "" };
            publish(&publishers, &name, &Entry::Marker(id.to_owned())).await?;
        }
        link.ask("basic.qos", channel.call(method::qos(PREFETCH))).await?;
        let deliveries =
            link.ask("basic.consume", channel.consume(&Subscription::new(&name), "celeriac")).await?;
        Ok(LedgerQueue { name, is_new, may_delay, link, channel, publishers, deliveries, ends })
    }

    /// Whether another process holds the ledger: the queue has an active consumer, but has delivered nothing here.
    pub(super) async fn delivers_elsewhere(&self) -> Result<bool, Error> {
        let (_, consumers) = counts(&self.link, &self.channel, &self.name).await?;
        Ok(consumers > 0 && self.deliveries.is_empty())
    }

    pub(super) async fn next(&mut self) -> Result<Delivery, Error> {
        tokio::select! {
            biased;
            error = self.link.ended() => Err(error),
            Some(ended) = self.ends.recv() => Err(match ended {
                Notice::Closed(_, text) => Error::Lost(text),
                _ => Error::Lost("the broker has cancelled the consumer of a ledger".to_owned()),
            }),
            Some(Delivered { tag, message, .. }) = self.deliveries.recv() => {
                Ok((tag, serde_json::from_slice(&message.body).ok()))
            }
        }
    }

    /// Like [`next`](Self::next), but with a time limit. It is for a message that is known to be in the queue.
    pub(super) async fn next_soon(&mut self) -> Result<Delivery, Error> {
        let missing = Error::Lost(format!("{} does not deliver", self.name));
        timeout(GRACE + REQUEST_TIMEOUT, self.next()).await.unwrap_or(Err(missing))
    }

    pub(super) async fn publish(&self, entry: &Entry) -> Result<(), Error> {
        publish(&self.publishers, &self.name, entry).await
    }

    pub(super) fn acknowledge(&self, tags: &[u64]) -> Result<(), Error> {
        self.channel.send(tags.iter().map(|tag| method::ack(*tag, /* multiple */ false))).map_err(as_loss)
    }

    pub(super) fn requeue(&self, tag: u64) -> Result<(), Error> {
        self.channel.send([method::reject(tag, /* requeue */ true)]).map_err(as_loss)
    }

    /// Closes the channel, which ends the consumer and requeues the log in one step. If the consumer were cancelled
    /// first, its successor would become active before the log is back.
    pub(super) async fn close(self) {
        if self.channel.is_open() && self.link.ensure_open().is_ok() {
            let _ = self.link.ask("channel.close", self.channel.close()).await;
        }
    }
}

/// The messages that wait in a queue, and its active consumers.
async fn counts(link: &Link, channel: &Channel, queue: &str) -> Result<(u64, usize), Error> {
    match link.ask("queue.declare", channel.count(queue)).await {
        Ok(found) => Ok((found.messages, found.consumers)),
        Err(Error::NotFound(reason)) => Err(Error::Lost(reason)),
        Err(error) => Err(error),
    }
}

async fn publish(publishers: &Publishers, queue: &str, entry: &Entry) -> Result<(), Error> {
    let body = serde_json::to_vec(entry).map_err(|error| Error::NotAccepted(error.to_string()))?;
    let content_type = Some("application/json".to_owned());
    let properties = Properties { content_type, delivery_mode: Some(2), ..Properties::default() };
    let message = Message { properties, body: body.into(), ..Message::default() };
    let (address, deadline) = (Address::queue(queue), Instant::now() + GRACE);
    // A queue refuses messages while it is being created, and while it is full until its new holder has received the log.
    loop {
        match publishers.publish(&address, message.clone()).await {
            Err(Error::NotAccepted(_)) if Instant::now() < deadline => sleep(GRACE / 100).await,
            Err(Error::NotAccepted(reason)) => {
                let causes = "Check its policy for max-length and max-length-bytes, and that its nodes run";
                return Err(Error::NotAccepted(format!("{reason} ({queue}). {causes}")));
            }
            published => return published.map(drop),
        }
    }
}
