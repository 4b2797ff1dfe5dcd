//! Receives the messages of one subscription for a *session*, the consumer that asks for some by a [`Demand`]. A
//! *receipt* is the ack id of one delivery.
//!
//! A streaming pull waits for messages. Its flow control is fixed when it opens, and the emulator ignores it,
//! while a worker's prefetch limit changes all the time. So while messages are waiting, single pulls ask for the exact
//! number. A pull may return too few although more are waiting, so a stream follows such a pull.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::leased::{Demand, Leased, LeasedQueue, LeasedQueues, QueueLimits};
use celeriac_broker::{Envelope, Error};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::api::{self, PubsubMessage, PullRequest, PullResponse, ReceivedMessage, Subscription};
use crate::client::Client;
use crate::leases::Leases;
use crate::names::{self, ONLY_FOR, ROUTING_KEY};
use crate::resources::Resources;
use crate::stream;

/// The service's limit for one response.
const MAX_MESSAGES: usize = 1000;
/// A pull with this many messages counts as full, even if it asked for more. The emulator never returns more.
const LARGE_BATCH: usize = 100;
/// The pause after a stream that has failed.
const REOPEN_PAUSE: Duration = Duration::from_millis(250);
/// How long a purge counts messages.
const COUNTING_TIME: Duration = Duration::from_secs(10);

pub(crate) struct Subscribers(pub Arc<Resources>);

#[async_trait]
impl LeasedQueues for Subscribers {
    async fn open(&self, name: &str) -> Result<Arc<dyn LeasedQueue>, Error> {
        Ok(Arc::new(Subscriber::open(self.0.clone(), name.to_owned()).await?))
    }
}

pub(crate) struct Subscriber {
    client: Arc<Client>,
    resources: Arc<Resources>,
    queue: String,
    subscription: Arc<Subscription>,
    leases: Leases,
    /// Whether the next request is a pull, as after a full or large batch and after a failed stream.
    pulls_next: AtomicBool,
}

impl Subscriber {
    pub(crate) async fn open(resources: Arc<Resources>, queue: String) -> Result<Self, Error> {
        let (client, subscription) = (resources.client.clone(), resources.fetch(&queue).await?);
        let leases = Leases::new(client.clone(), &subscription);
        // A temporary queue starts empty, and its reader should not have to wait for a pull when it stops.
        let pulls_next = AtomicBool::new(!resources.is_temporary(&queue));
        Ok(Subscriber { client, resources, queue, subscription, leases, pulls_next })
    }

    /// Deletes all messages. The service does not count them, so they are pulled first, for a limited time.
    pub(crate) async fn purge(&self) -> Result<u64, Error> {
        let (started, mut count) = (Instant::now(), 0);
        while started.elapsed() < COUNTING_TIME {
            let pulled = self.pull(MAX_MESSAGES).await?;
            if pulled.is_empty() {
                break;
            }
            let messages = pulled.iter().filter_map(|received| received.message.as_ref());
            count += messages.filter(|message| self.is_addressed(message)).count() as u64;
            self.delete(&pulled.into_iter().map(|received| received.ack_id).collect::<Vec<_>>()).await?;
        }
        self.resources.skip_backlog(&self.subscription).await.map(|()| count)
    }

    /// Waits for messages until `wait_time_seconds` ends. Cancelling a pull would hide its messages for a whole lease.
    async fn pull(&self, count: usize) -> Result<Vec<ReceivedMessage>, Error> {
        let mut retries = self.client.retries(api::PULL);
        loop {
            let request =
                PullRequest { subscription: self.subscription.name.clone(), max_messages: count as i32 };
            match self.client.attempt(api::PULL, request, self.client.options.wait_time).await {
                Ok(PullResponse { received_messages }) => return Ok(received_messages),
                Err(status) if status.code() == Code::DeadlineExceeded => return Ok(Vec::new()),
                Err(status) => retries.after(&status).await?,
            }
        }
    }

    /// Supplies the messages of one stream, and returns whether a pull should follow.
    async fn stream(&self, demand: &Demand) -> Result<bool, Error> {
        let (sender, mut arrivals) = mpsc::unbounded_channel();
        let (name, lease) = (&self.subscription.name, self.leases.duration);
        let reading = async { Ok(stream::read(&self.client, name, lease, demand, sender).await) };
        let supplying = async {
            let (mut batch, mut count) = (Vec::new(), 0);
            while arrivals.recv_many(&mut batch, MAX_MESSAGES).await > 0 {
                count += self.supply(demand, std::mem::take(&mut batch)).await?;
            }
            Ok::<_, Error>(count)
        };
        let (outcome, count) = tokio::try_join!(reading, supplying)?;
        let Err(status) = outcome else { return Ok(count >= demand.count()) };
        tracing::debug!("Pub/Sub: the stream of {} has ended: {status}", self.queue);
        sleep(REOPEN_PAUSE).await;
        // The next pull reports any lasting failure but a dead connection, which it takes for an empty subscription.
        // Looking up the subscription detects that case.
        tokio::select! {
            biased;
            () = demand.withdrawn() => Ok(true),
            found = self.resources.fetch(&self.queue) => found.map(|_| true),
        }
    }

    /// Passes messages to the session, and returns how many the service has sent.
    async fn supply(&self, demand: &Demand, received: Vec<ReceivedMessage>) -> Result<usize, Error> {
        let count = received.len();
        let (mut usable, unusable) = self.decode(received);
        // A lease began when the service sent the message, and may be short, so it is extended now. That must finish
        // before the session gets the message: a late extension would hide a message that the session has requeued.
        if !self.resources.is_temporary(&self.queue) {
            let receipts: Vec<_> = usable.iter().map(|message| message.receipt.clone()).collect();
            let refused = self.leases.extend(&receipts, self.leases.duration).await?;
            // Another worker may have these by now.
            usable.retain(|message| !refused.contains(&message.receipt));
        }
        demand.supply(usable);
        // If this fails, the unusable messages come again and are deleted then.
        let _ = self.delete(&unusable).await;
        Ok(count)
    }

    /// The messages for this queue, and the receipts of all others.
    fn decode(&self, received: Vec<ReceivedMessage>) -> (Vec<Leased>, Vec<String>) {
        let (mut usable, mut unusable) = (Vec::with_capacity(received.len()), Vec::new());
        for ReceivedMessage { ack_id, message, delivery_attempt } in received {
            let Some(message) = message.filter(|message| self.is_addressed(message)) else {
                unusable.push(ack_id);
                continue;
            };
            match Envelope::decode(message.data) {
                Ok(mut envelope) => {
                    // The service counts attempts only for subscriptions with a dead-letter topic.
                    envelope.redelivered |= delivery_attempt > 1;
                    usable.push(Leased { id: message.message_id, receipt: ack_id, envelope });
                }
                Err(error) => {
                    tracing::error!(
                        "Pub/Sub: deleting message {} of {}: {error}",
                        message.message_id,
                        self.queue
                    );
                    unusable.push(ack_id);
                }
            }
        }
        (usable, unusable)
    }

    /// Whether a message is meant for this queue. The emulator applies no filters.
    fn is_addressed(&self, message: &PubsubMessage) -> bool {
        let Some(key) = names::filtered_key(&self.subscription.filter) else { return true };
        match (message.attributes.get(ONLY_FOR), message.attributes.get(ROUTING_KEY)) {
            (Some(path), _) => *path == self.subscription.name,
            // kombu uses the queue's name as the key of a message that it sends directly to the queue.
            (None, given) => given.is_some_and(|given| given == key || *given == self.queue),
        }
    }
}

#[async_trait]
impl LeasedQueue for Subscriber {
    fn limits(&self) -> QueueLimits {
        QueueLimits {
            lease: self.leases.duration,
            receive_batch: MAX_MESSAGES,
            unlimited_batch: self.client.options.bulk_max_messages,
            receivers: 1,
            settle_batch: self.client.options.ack_modify_batch_size,
            settlers: 2,
        }
    }

    fn counts_deliveries(&self) -> bool {
        self.subscription
            .dead_letter_policy
            .as_ref()
            .is_some_and(|policy| !policy.dead_letter_topic.is_empty())
    }

    async fn receive(&self, demand: &Demand) -> Result<(), Error> {
        let pulls_next = if self.pulls_next.load(Ordering::Relaxed) {
            let count = self.supply(demand, self.pull(demand.count()).await?).await?;
            count >= demand.count().min(LARGE_BATCH)
        } else {
            self.stream(demand).await?
        };
        self.pulls_next.store(pulls_next, Ordering::Relaxed);
        Ok(())
    }

    /// Whether rejected messages stay leased, as in kombu, which goes on extending their deadlines.
    fn holds_rejected(&self) -> bool {
        self.client.options.holds_rejected
    }

    async fn delete(&self, receipts: &[String]) -> Result<(), Error> {
        self.leases.acknowledge(receipts).await.map(drop)
    }

    async fn extend(&self, receipts: &[String], lease: Duration) -> Result<(), Error> {
        self.leases.extend(receipts, lease).await.map(drop)
    }

    async fn unsubscribed(&self) {
        self.resources.delete_if_temporary(&self.queue).await;
    }
}
