//! Sends messages to one queue. Those that wait at the same time share a request.

use std::sync::Arc;

use aws_sdk_sqs::types::MessageAttributeValue;
use aws_sdk_sqs::types::builders::SendMessageBatchRequestEntryBuilder as Entry;
use celeriac_broker::{Envelope, Error};
use tokio::sync::{Semaphore, mpsc, oneshot};
use uuid::Uuid;

use crate::body;
use crate::error::RequestError;
use crate::limits::{MAX_BATCH, MAX_BYTES, MAX_PAYLOAD};
use crate::names::{GROUP, is_fifo};
use crate::queue::SqsQueue;

/// The most requests at a time. A FIFO queue has one, which keeps the order.
const REQUESTS: usize = 8;
/// An upper bound for the size of a pointer, which replaces a large body that is stored in S3, and its attribute.
const POINTER_BYTES: usize = 512;

/// A handle to the background task that sends the batches. The task ends when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Sender {
    queue: Arc<SqsQueue>,
    waiting: mpsc::Sender<Outgoing>,
}

struct Outgoing {
    entry: Entry,
    bytes: usize,
    sent: oneshot::Sender<Result<(), RequestError>>,
}

impl Sender {
    pub(crate) fn start(queue: SqsQueue) -> Self {
        let (queue, (waiting, outgoing)) = (Arc::new(queue), mpsc::channel(MAX_BATCH * REQUESTS));
        tokio::spawn(send_batches(queue.clone(), outgoing));
        Sender { queue, waiting }
    }

    /// Returns when SQS has stored the message.
    pub(crate) async fn send(&self, envelope: Envelope) -> Result<(), Error> {
        let group = envelope.message.headers.get(GROUP).and_then(|group| group.as_str()).map(str::to_owned);
        let (mut entry, bytes) = self.entry(body::encode(envelope, self.queue.options.base64)?).await?;
        if is_fifo(&self.queue.name) {
            // A FIFO queue requires both. As in kombu, the group is `default` unless a header names one.
            entry = entry.message_group_id("default").message_deduplication_id(Uuid::new_v4());
        }
        if let Some(group) = group {
            entry = entry.message_group_id(group);
        }
        let (sent, outcome) = oneshot::channel();
        // If the background task has ended, this drops `sent`, and the next line reports that.
        let _ = self.waiting.send(Outgoing { entry, bytes, sent }).await;
        let outcome = outcome.await.map_err(|_| Error::Lost("the sender has ended".to_owned()))?;
        outcome.map_err(|error| self.error(error))
    }

    /// The entry of a batch, and its size. A large body is stored in S3 first.
    async fn entry(&self, body: String) -> Result<(Entry, usize), Error> {
        let size = body.len();
        let limit = if self.queue.bucket.is_some() { MAX_PAYLOAD } else { MAX_BYTES };
        match &self.queue.bucket {
            _ if size > limit => Err(Error::TooLarge { size, limit }),
            Some(bucket) if size > self.queue.options.threshold => {
                let pointer = bucket.store(body).await.map_err(|error| self.error(error))?;
                let size =
                    MessageAttributeValue::builder().data_type("Number").string_value(size.to_string());
                let size = size.build().map_err(|error| Error::NotAccepted(error.to_string()))?;
                let entry = Entry::default().message_body(pointer);
                Ok((entry.message_attributes("ExtendedPayloadSize", size), POINTER_BYTES))
            }
            _ => Ok((Entry::default().message_body(body), size)),
        }
    }

    /// Converts an error. An invalid message is reported as denied, since another attempt does not help.
    fn error(&self, error: RequestError) -> Error {
        self.queue.error(match error {
            RequestError::Invalid(reason) => RequestError::Denied(reason),
            error => error,
        })
    }
}

/// Waits until a request may start, and fills it with the waiting messages. `next` is the first one not yet in a batch.
async fn send_batches(queue: Arc<SqsQueue>, mut outgoing: mpsc::Receiver<Outgoing>) {
    let requests = Arc::new(Semaphore::new(if is_fifo(&queue.name) { 1 } else { REQUESTS }));
    let mut next = outgoing.recv().await;
    while next.is_some() {
        let permit = requests.clone().acquire_owned().await;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(message) =
            next.take_if(|next| batch.len() < MAX_BATCH && bytes + next.bytes <= MAX_BYTES)
        {
            bytes += message.bytes;
            batch.push(message);
            next = outgoing.try_recv().ok();
        }
        let queue = queue.clone();
        tokio::spawn(async move {
            send_batch(&queue, batch).await;
            drop(permit);
        });
        if next.is_none() {
            next = outgoing.recv().await;
        }
    }
}

async fn send_batch(queue: &SqsQueue, batch: Vec<Outgoing>) {
    let (entries, callers): (Vec<_>, Vec<_>) = batch.into_iter().map(|one| (one.entry, one.sent)).unzip();
    let outcomes = queue.send_messages(entries).await;
    let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); callers.len()]);
    for (caller, outcome) in callers.into_iter().zip(outcomes) {
        let _ = caller.send(outcome);
    }
}
