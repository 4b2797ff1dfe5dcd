//! Receives the messages of one queue, and settles them.

mod message;
mod receipt;

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::leased::{Demand, Leased, LeasedQueue, QueueLimits};
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use self::message::{RECEIVE_COUNT, Received};
use self::receipt::Receipt;
use crate::error::RequestError;
use crate::limits::MAX_BATCH;
use crate::names::{GROUP, is_fifo};
use crate::queue::SqsQueue;

/// The longest outage that does not end the connection. With a shorter lease, it is as long as that.
const OUTAGE: Duration = Duration::from_secs(60);
/// The time between retries, and the least between empty polls unless `polling_interval` is set.
const PAUSE: Duration = Duration::from_secs(1);
/// The most downloads from S3 at a time, for each queue.
const DOWNLOADS: usize = 16;
/// The least time for an attempt to settle messages, however short their lease is.
const MIN_SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const CHANGE_VISIBILITY: &str = "ChangeMessageVisibilityBatch";

pub(crate) struct Receiver {
    queue: SqsQueue,
    /// The same queue, with a timeout that leaves time for a second attempt within a lease.
    settling: SqsQueue,
    downloads: Semaphore,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Batch {
    messages: Option<Vec<Received>>,
}

impl Receiver {
    pub fn new(queue: SqsQueue) -> Self {
        let mut settling = queue.clone();
        settling.sqs.timeout = queue.sqs.timeout.min(MIN_SETTLE_TIMEOUT.max(queue.options.lease / 4));
        Receiver { queue, settling, downloads: Semaphore::new(DOWNLOADS) }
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
            self.settling.batch(action, entries.clone()).await?.into_iter().map(succeeded).collect()
        })
        .await
    }

    /// Reads messages, and leaves out those that are unreadable or whose leases have ended meanwhile.
    async fn read(&self, messages: Vec<Received>) -> Result<Vec<Leased>, Error> {
        let (receipts, groups): (Vec<_>, Vec<_>) =
            messages.iter().map(|one| (one.receipt(), one.group())).unzip();
        let (finish, finished) = oneshot::channel();
        let read_one = |message: Received| async move {
            let _permit = if message.is_in_s3() { self.downloads.acquire().await.ok() } else { None };
            message.into_leased(&self.queue).await
        };
        let reading = join_all(messages.into_iter().map(read_one)).inspect(|_| drop(finish));
        let (read, held) = tokio::try_join!(reading.map(Ok), self.hold(&receipts, finished))?;
        let (mut leased, mut blocked) = (Vec::new(), HashSet::new());
        for ((message, is_held), group) in read.into_iter().zip(held).zip(groups) {
            match message {
                Some(message) if is_held && !blocked.contains(&group) => leased.push(message),
                // No message overtakes an earlier one of its group.
                _ if is_fifo(&self.queue.name) => _ = blocked.insert(group),
                _ => {}
            }
        }
        Ok(leased)
    }

    /// Extends leases that the session does not know yet, and returns which of them have lasted.
    async fn hold(&self, receipts: &[Receipt], mut until: oneshot::Receiver<()>) -> Result<Vec<bool>, Error> {
        let (lease, mut held) = (self.queue.options.lease, vec![true; receipts.len()]);
        // The session lets up to half a lease pass before its first extension.
        while timeout(lease / 4, &mut until).await.is_err() {
            let entries = receipts.iter().map(|one| one.hide_for(lease.as_secs())).collect();
            let extended = self.settle(CHANGE_VISIBILITY, entries).await?;
            for (is_held, is_extended) in held.iter_mut().zip(extended) {
                *is_held &= is_extended;
            }
        }
        Ok(held)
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
            let deletions = keys.map(|key| {
                let bucket = bucket.clone();
                tokio::spawn(async move { bucket.delete(&key).await })
            });
            // Further acknowledgements wait meanwhile, so slow deletions go on in the background.
            let _ = timeout(self.queue.options.lease / 12, join_all(deletions)).await;
        }
        Ok(())
    }
}

#[async_trait]
impl LeasedQueue for Receiver {
    fn limits(&self) -> QueueLimits {
        QueueLimits {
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
        let mut input = json!({
            "MaxNumberOfMessages": demand.count(),
            "WaitTimeSeconds": options.wait_time.as_secs(),
            "VisibilityTimeout": options.lease.as_secs(),
            "MessageSystemAttributeNames": [RECEIVE_COUNT, GROUP],
        });
        if is_fifo(&self.queue.name) {
            // A retry then gets the messages of a lost response, which would block their groups otherwise.
            input["ReceiveRequestAttemptId"] = Uuid::new_v4().to_string().into();
        }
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
        let is_ordered = is_fifo(&self.queue.name);
        let (later, plain) = messages.into_iter().partition(|one| is_ordered || one.is_in_s3());
        demand.supply(self.read(plain).await?);
        demand.supply(self.read(later).await?);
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
