//! A session: one channel that consumes.
//!
//! RabbitMQ applies a prefetch limit to each consumer (`basic.qos` with `global` off). RabbitMQ 4.3 also
//! treats a limit for the whole channel as one for each consumer that starts later. A session therefore has
//! no limit for all its queues together, and changes the limit of a queue by starting and cancelling
//! consumers: `consumers` decides which ones. For an exact limit, `exact` decides that before and after each settlement.
//!
//! ```text
//!  broker ─▶ client library ─▶ deliveries (one task for each consumer) ─▶ inbox
//! ```

mod callbacks;
mod claim;
mod consumed_queues;
mod consumers;
mod consuming_channel;
mod credit;
mod deliveries;
mod exact;

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::{
    Claim, Error, Event, ExactPrefetch, Inbox, Prefetch, Session, Settlement, Subscription,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::callbacks::Callbacks;
use self::consumed_queues::ConsumedQueues;
use self::consuming_channel::{ConsumingChannel, as_loss};
use self::deliveries::LastTag;
use crate::io;
use crate::link::Link;
use crate::single_active_queues::SingleActiveQueues;

/// A handle to a session, which closes when the handle is dropped.
pub(crate) struct AmqpSession(Arc<ConsumingChannel>, Arc<Claim>);

impl AmqpSession {
    /// Opens a session, whose channel has this link.
    pub async fn open(
        link: Link,
        single_active: SingleActiveQueues,
        prefetch: Prefetch,
    ) -> Result<(Self, Inbox), Error> {
        let limit = limit(prefetch)?;
        let (events, inbox) = mpsc::unbounded_channel();
        let (queues, last_tag) = (ConsumedQueues::default(), LastTag::default());
        let callbacks = Callbacks {
            reason: link.reason.clone(),
            events: events.clone(),
            queues: queues.clone(),
            last_tag: last_tag.clone(),
        };
        let opening = link.clone();
        let channel = io::run(async move { opening.open_channel(callbacks).await }).await?;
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
        let channel = ConsumingChannel::new(channel, link, events, queues, single_active, limit, last_tag);
        Ok((AmqpSession(Arc::new(channel), claim), inbox))
    }
}

/// The limit of each queue.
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
        let subscription = subscription.clone();
        let channel = self.0.clone();
        io::run(async move { channel.subscribe(subscription).await }).await
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        let queue = queue.to_owned();
        let channel = self.0.clone();
        io::run(async move { channel.unsubscribe(&queue).await }).await
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        let channel = self.0.clone();
        io::run(async move { channel.set_limit(limit(prefetch)?).await }).await
    }

    fn counts_by_queue(&self) -> bool {
        true
    }

    async fn exempt_from_prefetch(&self, changes: &[(Arc<str>, isize)]) -> Result<bool, Error> {
        let (channel, changes) = (self.0.clone(), changes.to_vec());
        io::run(async move { channel.exempt(changes).await.map(|()| true) }).await
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        self.0.settle(settlements).await
    }

    fn can_be_exact(&self) -> bool {
        true
    }

    async fn settle_exactly(&self, settlements: &[Settlement], limit: &ExactPrefetch) -> Result<(), Error> {
        let (channel, settlements, limit) = (self.0.clone(), settlements.to_vec(), limit.clone());
        io::run(async move { channel.settle_exactly(&settlements, limit).await.map_err(as_loss) }).await
    }

    async fn consumers(&self, queue: &str) -> Result<Option<usize>, Error> {
        let (channel, queue) = (self.0.clone(), queue.to_owned());
        io::run(async move { Ok(Some(channel.count(&queue).await.map_err(as_loss)?.consumers as usize)) })
            .await
    }

    fn claim(&self) -> Option<Arc<Claim>> {
        Some(self.1.clone())
    }

    async fn close(&self) {
        self.0.close().await;
    }
}
