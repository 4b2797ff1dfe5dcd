//! Receives the messages of one queue, and settles them.

mod message;
mod receipt;

use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::leased::{Demand, LeasedQueue, Terms};
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use self::message::{RECEIVE_COUNT, Received};
use self::receipt::Receipt;
use crate::error::RequestError;
use crate::limits::MAX_BATCH;
use crate::names::is_fifo;
use crate::queue::SqsQueue;

/// The longest outage that does not end the connection. With a shorter lease, it is as long as that.
const OUTAGE: Duration = Duration::from_secs(60);
/// The time between retries, and the least between empty polls unless `polling_interval` is set.
const PAUSE: Duration = Duration::from_secs(1);
const CHANGE_VISIBILITY: &str = "ChangeMessageVisibilityBatch";

pub(crate) struct Receiver {
    queue: SqsQueue,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Batch {
    messages: Option<Vec<Received>>,
}

impl Receiver {
    pub fn new(queue: SqsQueue) -> Self {
        Receiver { queue }
    }

    /// Repeats a request during an outage, as long as leases may still be valid.
    async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let mut deadline = None;
        loop {
            match request().await {
                Err(RequestError::Unavailable(reason)) if deadline.is_none_or(|end| Instant::now() < end) => {
                    if deadline.is_none() {
                        tracing::warn!(
                            "The queue {} is unavailable: {reason}. Trying again...",
                            self.queue.name
                        );
                        deadline = Some(Instant::now() + self.queue.options.lease.min(OUTAGE));
                    }
                    sleep(PAUSE).await;
                }
                outcome => return outcome.map_err(|error| self.queue.error(error)),
            }
        }
    }

    /// Calls a batch action that is safe to repeat, and returns which entries have succeeded.
    async fn settle(&self, action: &str, entries: Vec<Value>) -> Result<Vec<bool>, Error> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let succeeded = |outcome| match outcome {
            Ok(()) => Ok(true),
            // The lease has expired, or has reached its limit of 12 hours.
            Err(RequestError::Invalid(reason)) => {
                tracing::warn!("A message of {} may be delivered again: {action}: {reason}", self.queue.name);
                Ok(false)
            }
            Err(error) => Err(error),
        };
        self.retry(|| async {
            self.queue.batch(action, entries.clone()).await?.into_iter().map(succeeded).collect()
        })
        .await
    }

    async fn delete_all(&self, receipts: Vec<Receipt>) -> Result<(), Error> {
        let entries = receipts.iter().map(|receipt| json!({"ReceiptHandle": receipt.handle})).collect();
        let deleted = self.settle("DeleteMessageBatch", entries).await?;
        // A message that is delivered again still needs its object.
        let keys = receipts
            .into_iter()
            .zip(deleted)
            .filter_map(|(receipt, is_deleted)| receipt.object.filter(|_| is_deleted));
        if let Some(bucket) = &self.queue.bucket {
            join_all(keys.map(|key| async move { bucket.delete(&key).await })).await;
        }
        Ok(())
    }
}

#[async_trait]
impl LeasedQueue for Receiver {
    fn terms(&self) -> Terms {
        Terms {
            lease: self.queue.options.lease,
            receive_batch: MAX_BATCH,
            unlimited_batch: MAX_BATCH,
            receivers: 8,
            settle_batch: MAX_BATCH,
            settlers: 8,
        }
    }

    async fn receive(&self, demand: &Demand) -> Result<(), Error> {
        let (options, started) = (&self.queue.options, Instant::now());
        let input = json!({
            "MaxNumberOfMessages": demand.count(),
            "WaitTimeSeconds": options.wait_time.as_secs(),
            "VisibilityTimeout": options.lease.as_secs(),
            "MessageSystemAttributeNames": [RECEIVE_COUNT],
        });
        let poll = || async {
            match demand.withdrawn().now_or_never() {
                Some(()) => Ok(Batch::default()),
                None => self.queue.call("ReceiveMessage", input.clone()).await,
            }
        };
        let messages = self.retry(poll).await?.messages.unwrap_or_default();
        if messages.is_empty() {
            let pause = options.polling_interval.unwrap_or(PAUSE.saturating_sub(started.elapsed()));
            let _ = timeout(pause, demand.withdrawn()).await;
            return Ok(());
        }
        let arrived = Instant::now();
        let read = join_all(messages.into_iter().map(|message| message.into_leased(&self.queue))).await;
        // In a FIFO queue, no message overtakes one that cannot be read.
        let may_overtake = !is_fifo(&self.queue.name);
        let leased: Vec<_> =
            read.into_iter().take_while(|one| may_overtake || one.is_some()).flatten().collect();
        // The session counts the leases from now, but downloads have used a part of them.
        if arrived.elapsed() > options.lease / 4 {
            let receipts: Vec<_> = leased.iter().map(|one| one.receipt.clone()).collect();
            self.extend(&receipts, options.lease).await?;
        }
        demand.supply(leased);
        Ok(())
    }

    async fn delete(&self, receipts: &[String]) -> Result<(), Error> {
        self.delete_all(Receipt::decode_all(receipts)).await
    }

    async fn extend(&self, receipts: &[String], lease: Duration) -> Result<(), Error> {
        let entries = Receipt::decode_all(receipts).iter().map(|one| one.hide_for(lease.as_secs())).collect();
        self.settle(CHANGE_VISIBILITY, entries).await.map(drop)
    }

    /// As in kombu 5.7, a message stays if a backoff policy retries it, or if SQS may move it to a dead-letter queue.
    async fn reject(&self, receipts: &[String]) -> Result<(), Error> {
        let mut receipts = Receipt::decode_all(receipts);
        let delayed = receipts.iter().filter_map(|one| Some(one.hide_for(one.backoff?.into()))).collect();
        self.settle(CHANGE_VISIBILITY, delayed).await?;
        receipts.retain(|receipt| receipt.backoff.is_none());
        if receipts.is_empty() {
            return Ok(());
        }
        match self.queue.attribute("RedrivePolicy").await {
            Ok(None) => self.delete_all(receipts).await?,
            Ok(Some(_)) => {}
            Err(error) => {
                let name = &self.queue.name;
                tracing::warn!(
                    "Cannot read the redrive policy of {name}, so rejected messages stay in it: {error}"
                );
            }
        }
        Ok(())
    }
}
