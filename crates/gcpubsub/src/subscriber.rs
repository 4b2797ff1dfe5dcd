//! Receives and settles the messages of one subscription.
//!
//! A streaming pull waits for messages. Its flow control is fixed when it opens, and the emulator ignores it,
//! while a worker's prefetch limit changes all the time. So a stream ends once it has delivered what the
//! session had room for, and a backlog is read by pulls of the exact size.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::leased::{Demand, Leased, LeasedQueue, LeasedQueues, QueueLimits};
use celeriac_broker::{Envelope, Error};
use futures_util::{StreamExt, stream};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::api::{
    self, AcknowledgeRequest, ModifyAckDeadlineRequest, PubsubMessage, PullRequest, PullResponse,
    ReceivedMessage, StreamingPullRequest, Subscription,
};
use crate::client::{CALL_TIMEOUT, Client};
use crate::names::{self, ONLY_FOR, ROUTING_KEY};
use crate::resources::Resources;

/// The service's limit for one response.
const MAX_MESSAGES: usize = 1000;
/// A dead connection looks like an empty subscription. The pull between two streams tells them apart.
const STREAM_LIFETIME: Duration = Duration::from_secs(60);
/// How long the service may take to end a stream.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a stream that the service has ended.
const REOPEN_PAUSE: Duration = Duration::from_millis(250);
/// How long a purge counts messages.
const COUNTING_TIME: Duration = Duration::from_secs(10);

pub struct Subscribers(pub Arc<Resources>);

#[async_trait]
impl LeasedQueues for Subscribers {
    async fn open(&self, name: &str) -> Result<Arc<dyn LeasedQueue>, Error> {
        Ok(Arc::new(Subscriber::open(self.0.clone(), name.to_owned()).await?))
    }
}

pub struct Subscriber {
    client: Arc<Client>,
    resources: Arc<Resources>,
    queue: String,
    subscription: Arc<Subscription>,
}

impl Subscriber {
    pub async fn open(resources: Arc<Resources>, queue: String) -> Result<Self, Error> {
        let subscription = resources.fetch(&queue).await?;
        Ok(Subscriber { client: resources.client.clone(), resources, queue, subscription })
    }

    /// Deletes all messages. The service does not count them, so they are pulled first, for a limited time.
    pub async fn purge(&self) -> Result<u64, Error> {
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

    async fn pull(&self, count: usize) -> Result<Vec<ReceivedMessage>, Error> {
        let request =
            PullRequest { subscription: self.path(), return_immediately: true, max_messages: count as i32 };
        // The messages of an abandoned pull stay hidden.
        let limit = CALL_TIMEOUT.max(self.client.options.wait_time);
        self.client
            .call_within(limit, api::PULL, request)
            .await
            .map(|response: PullResponse| response.received_messages)
    }

    /// Supplies messages as they arrive. Errors only end the stream: the next pull reports those that last.
    async fn stream(&self, demand: &Demand) {
        let first = StreamingPullRequest {
            subscription: self.path(),
            stream_ack_deadline_seconds: self.ack_deadline_seconds(),
            max_outstanding_messages: demand.count() as i64,
        };
        let (open, closed) = oneshot::channel::<()>();
        let requests = stream::iter([first]).chain(stream::pending().take_until(closed));
        let (satisfied, lifetime) = (Notify::new(), STREAM_LIFETIME.min(self.limits().lease));
        let mut reading = pin!(async {
            let (mut responses, mut count) =
                (self.client.stream(requests, lifetime + DRAIN_TIMEOUT).await?, 0);
            while let Some(PullResponse { received_messages }) = responses.message().await? {
                count += received_messages.len();
                if count >= demand.count() {
                    satisfied.notify_one();
                }
                self.supply(demand, received_messages).await;
            }
            Ok::<(), tonic::Status>(())
        });
        tokio::select! {
            outcome = &mut reading => {
                tracing::debug!("Pub/Sub: the stream of {} has ended: {outcome:?}", self.queue);
                return sleep(REOPEN_PAUSE).await;
            }
            () = satisfied.notified() => {}
            () = demand.withdrawn() => {}
            () = sleep(lifetime) => {}
        }
        // Cancelling the stream would leave the messages on their way hidden until their deadline.
        drop(open);
        let _ = timeout(DRAIN_TIMEOUT, reading).await;
    }

    async fn supply(&self, demand: &Demand, received: Vec<ReceivedMessage>) {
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
        demand.supply(usable);
        if !unusable.is_empty() {
            // After a failure they are delivered again.
            let _ = self.delete(&unusable).await;
        }
    }

    /// Whether a message is meant for this queue. The emulator applies no filters.
    fn is_addressed(&self, message: &PubsubMessage) -> bool {
        let Some(key) = names::filtered_key(&self.subscription.filter) else { return true };
        match (message.attributes.get(ONLY_FOR), message.attributes.get(ROUTING_KEY)) {
            (Some(path), _) => *path == self.subscription.name,
            (None, given) => given.is_some_and(|given| given == key || *given == self.queue),
        }
    }

    fn ack_deadline_seconds(&self) -> i32 {
        self.subscription.ack_deadline_seconds.clamp(10, 600)
    }

    fn path(&self) -> String {
        self.subscription.name.clone()
    }

    /// Changes leases.
    async fn settle(
        &self,
        method: &'static str,
        request: impl prost::Message + Clone + 'static,
    ) -> Result<(), Error> {
        // A second attempt has to fit into the rest of the lease.
        let limit = CALL_TIMEOUT.min(self.limits().lease / 4);
        let outcome = self.client.call_within(limit, method, request).await;
        // A subscription with exactly-once delivery refuses receipts that have expired.
        let Err(Error::Precondition(reason)) = outcome else { return outcome };
        tracing::warn!("Pub/Sub: messages of {} may be delivered again: {reason}", self.queue);
        Ok(())
    }
}

#[async_trait]
impl LeasedQueue for Subscriber {
    fn limits(&self) -> QueueLimits {
        QueueLimits {
            lease: Duration::from_secs(self.ack_deadline_seconds().unsigned_abs().into()),
            receive_batch: MAX_MESSAGES,
            unlimited_batch: self.client.options.bulk_max_messages,
            receivers: 1,
            settle_batch: self.client.options.ack_modify_batch_size,
            settlers: 2,
        }
    }

    async fn receive(&self, demand: &Demand) -> Result<(), Error> {
        match self.pull(demand.count()).await? {
            backlog if backlog.is_empty() => self.stream(demand).await,
            backlog => self.supply(demand, backlog).await,
        }
        Ok(())
    }

    async fn delete(&self, receipts: &[String]) -> Result<(), Error> {
        let request = AcknowledgeRequest { subscription: self.path(), ack_ids: receipts.to_vec() };
        self.settle(api::ACKNOWLEDGE, request).await
    }

    async fn extend(&self, receipts: &[String], lease: Duration) -> Result<(), Error> {
        let request = ModifyAckDeadlineRequest {
            subscription: self.path(),
            ack_deadline_seconds: lease.as_secs() as i32,
            ack_ids: receipts.to_vec(),
        };
        self.settle(api::MODIFY_ACK_DEADLINE, request).await
    }

    async fn unsubscribed(&self) {
        self.resources.delete_if_temporary(&self.queue).await;
    }
}
