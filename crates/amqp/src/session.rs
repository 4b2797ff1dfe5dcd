//! A session: one channel that consumes.
//!
//! RabbitMQ applies a prefetch limit to each consumer (`basic.qos` with `global` off). RabbitMQ 4.3 also treats a limit
//! for the whole channel as one for each consumer that starts later. A session therefore changes the limit of a queue
//! by starting and cancelling consumers, as the module `consumers` decides.
//!
//! A worker turns that off through the trait [`Credit`]. It then has one consumer for each queue, replaces that itself
//! by `renew`, and asks for one limit for the whole channel where Celery does (`shares`). [`Credit`] explains
//! `drains`. `io::run` moves a call to the connections' runtime, and `as_loss` makes any error a reason to reconnect.
//!
//! ```text
//!  broker ─▶ client ─▶ deliveries (one task for each consumer) ─▶ inbox
//! ```

mod claim;
mod consumed_queues;
mod consumers;
mod consuming_channel;
mod credit;
mod deliveries;

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::parts::Credit;
use celeriac_broker::{Claim, Delivery, Error, Event, Inbox, Prefetch, Session, Settlement, Subscription};
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::consuming_channel::ConsumingChannel;
use crate::declared_queues::DeclaredQueues;
use crate::io;
use crate::link::{Link, as_loss};

/// A session on one channel, which does the work. It closes when it is dropped.
pub(crate) struct AmqpSession {
    channel: Arc<ConsumingChannel>,
    /// The time up to which the broker gives this session's deliveries to nobody else. `claim::keep` extends it.
    claim: Arc<Claim>,
}

impl AmqpSession {
    pub(crate) async fn open(
        link: Link,
        declared: DeclaredQueues,
        prefetch: Prefetch,
    ) -> Result<(Self, Inbox), Error> {
        let limit = limit(prefetch)?;
        let (events, inbox) = mpsc::unbounded_channel();
        let channel = ConsumingChannel::open(link.clone(), events.clone(), declared, limit).await?;
        // This task reports the end of the connection. Its sender is weak, so that the inbox ends with the session.
        let (watched, connection) = (events.downgrade(), link.clone());
        io::spawn(async move {
            let error = connection.ended().await;
            if let Some(events) = watched.upgrade() {
                let _ = events.send(Event::Lost(error));
            }
        });
        let claim = Arc::<Claim>::default();
        claim.extend(Instant::now() + claim::term(&link));
        io::spawn(claim::keep(Arc::downgrade(&claim), link.clone()));
        Ok((AmqpSession { channel: Arc::new(channel), claim }, inbox))
    }
}

/// The prefetch count for each queue. In AMQP, 0 means no limit, so no count can stop deliveries.
fn limit(prefetch: Prefetch) -> Result<u16, Error> {
    match prefetch {
        Prefetch::Unlimited => Ok(0),
        Prefetch::Session(limit) | Prefetch::Queue(limit) => Ok(limit),
        Prefetch::Nothing => {
            Err(Error::Unsupported { transport: "amqp", what: "use a prefetch count of zero messages" })
        }
    }
}

#[async_trait]
impl Session for AmqpSession {
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error> {
        let (channel, subscription) = (self.channel.clone(), subscription.clone());
        io::run(async move { channel.subscribe(subscription).await }).await
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        let (channel, queue) = (self.channel.clone(), queue.to_owned());
        io::run(async move { channel.unsubscribe(&queue).await }).await
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        let channel = self.channel.clone();
        io::run(async move { channel.set_limit(limit(prefetch)?).await }).await
    }

    fn counts_by_queue(&self) -> bool {
        true
    }

    async fn exempt_from_prefetch(&self, changes: &[(Arc<str>, isize)]) -> Result<bool, Error> {
        let (channel, changes) = (self.channel.clone(), changes.to_vec());
        io::run(async move { channel.exempt(changes).await.map(|()| true) }).await
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        self.channel.settle(settlements).await
    }

    fn settles_without_round_trip(&self) -> bool {
        true
    }

    fn credit(&self) -> Option<&dyn Credit> {
        Some(self)
    }

    fn claim(&self) -> Option<Arc<Claim>> {
        Some(self.claim.clone())
    }

    async fn close(&self) {
        self.channel.close().await;
    }
}

#[async_trait]
impl Credit for AmqpSession {
    fn mark_failed(&self, tags: &[u64]) {
        self.channel.mark_failed(tags);
    }

    async fn renew(&self, queue: Arc<str>, prefetch: Prefetch, drains: bool) -> Result<(), Error> {
        let channel = self.channel.clone();
        io::run(async move { channel.renew(queue, limit(prefetch).ok(), drains).await.map_err(as_loss) })
            .await
    }

    async fn keep_consumers(&self, shares: bool) {
        self.channel.keep_consumers(shares).await;
    }

    async fn fetch(&self, queue: Arc<str>, count: usize) -> Result<Vec<Delivery>, Error> {
        let channel = self.channel.clone();
        io::run(async move { channel.fetch(queue, count).await.map_err(as_loss) }).await
    }
}
