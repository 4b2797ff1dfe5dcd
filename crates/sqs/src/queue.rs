//! A queue in SQS, and the requests that senders and receivers have in common.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use aws_sdk_sqs::error::BuildError;
use aws_sdk_sqs::types::builders::SendMessageBatchRequestEntryBuilder;
use aws_sdk_sqs::types::{
    BatchResultErrorEntry, ChangeMessageVisibilityBatchRequestEntry, DeleteMessageBatchRequestEntry,
    QueueAttributeName,
};
use celeriac_broker::Error;

use crate::bucket::Bucket;
use crate::error::RequestError;
use crate::limits::MAX_BATCH;
use crate::options::Options;
use crate::sdk::with_timeout;

/// The outcome of a batch, and of each of its entries.
pub(crate) type Outcomes = Result<Vec<Result<(), RequestError>>, RequestError>;

#[derive(Clone)]
pub(crate) struct SqsQueue {
    /// Its name in SQS.
    pub name: String,
    pub url: String,
    pub sqs: aws_sdk_sqs::Client,
    pub bucket: Option<Bucket>,
    pub options: Arc<Options>,
    /// How long a received message is hidden. Without `lease_seconds`, a receiver caps it at the queue's own timeout.
    pub lease: Duration,
    /// Whether leases are extended while the worker holds their messages.
    pub renews: bool,
    /// Whether rejected messages stay in the queue, as with kombu before 5.7.
    pub keeps_rejected: bool,
    /// The longest visibility timeout of all consumed queues, in seconds. Each receiver raises it when it opens.
    pub longest_timeout: Arc<AtomicU32>,
}

impl SqsQueue {
    /// The same queue with another timeout for each attempt of a request.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> Self {
        SqsQueue { sqs: with_timeout(&self.sqs, timeout), ..self.clone() }
    }

    pub(crate) async fn send_messages(&self, entries: Vec<SendMessageBatchRequestEntryBuilder>) -> Outcomes {
        let count = entries.len();
        let entries = numbered(entries, |entry, id| entry.id(id).build())?;
        let done =
            self.sqs.send_message_batch().queue_url(&self.url).set_entries(Some(entries)).send().await?;
        Ok(outcomes(count, done.successful.iter().map(|entry| entry.id()), &done.failed))
    }

    pub(crate) async fn delete_messages(&self, handles: &[&str]) -> Outcomes {
        if handles.is_empty() {
            return Ok(Vec::new());
        }
        let entries = numbered(handles, |handle, id| {
            DeleteMessageBatchRequestEntry::builder().id(id).receipt_handle(*handle).build()
        })?;
        let done =
            self.sqs.delete_message_batch().queue_url(&self.url).set_entries(Some(entries)).send().await?;
        Ok(outcomes(handles.len(), done.successful.iter().map(|entry| entry.id()), &done.failed))
    }

    /// Hides the messages of these receipt handles for some seconds from now.
    pub(crate) async fn change_visibility(&self, changes: &[(&str, u32)]) -> Outcomes {
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        let entries = numbered(changes, |(handle, seconds), id| {
            let entry = ChangeMessageVisibilityBatchRequestEntry::builder().id(id).receipt_handle(*handle);
            entry.visibility_timeout(*seconds as i32).build()
        })?;
        let request = self.sqs.change_message_visibility_batch().queue_url(&self.url);
        let done = request.set_entries(Some(entries)).send().await?;
        Ok(outcomes(changes.len(), done.successful.iter().map(|entry| entry.id()), &done.failed))
    }

    /// Those of these attributes that the queue has.
    pub(crate) async fn attributes(
        &self,
        names: &[QueueAttributeName],
    ) -> Result<HashMap<QueueAttributeName, String>, RequestError> {
        let request = self.sqs.get_queue_attributes().queue_url(&self.url);
        let found = request.set_attribute_names(Some(names.to_vec())).send().await?.attributes;
        Ok(found.into_iter().flatten().filter(|(_, value)| !value.is_empty()).collect())
    }

    /// The approximate number of messages that wait.
    pub(crate) async fn length(&self) -> Result<u64, RequestError> {
        let name = QueueAttributeName::ApproximateNumberOfMessages;
        let found = self.attributes(std::slice::from_ref(&name)).await?;
        Ok(found.get(&name).and_then(|length| length.parse().ok()).unwrap_or(0))
    }

    /// Deletes all messages, and returns the approximate number of those that waited.
    pub(crate) async fn purge(&self) -> Result<u64, RequestError> {
        let length = self.length().await?;
        match self.sqs.purge_queue().queue_url(&self.url).send().await.map_err(RequestError::from) {
            // SQS allows one purge a minute.
            Err(error) if error.to_string().contains("PurgeQueueInProgress") => self.drain(length).await,
            purged => purged.map(|_| length),
        }
    }

    /// Receives and deletes about `count` messages, and returns their number.
    async fn drain(&self, count: u64) -> Result<u64, RequestError> {
        let sqs = with_timeout(&self.sqs, self.options.client.read_timeout + Duration::from_secs(1));
        let poll = sqs
            .receive_message()
            .queue_url(&self.url)
            .max_number_of_messages(MAX_BATCH as i32)
            .wait_time_seconds(1);
        let mut deleted = 0;
        while deleted < count {
            let received = poll.clone().send().await?;
            let handles: Vec<_> = received.messages().iter().filter_map(|one| one.receipt_handle()).collect();
            if handles.is_empty() {
                break;
            }
            deleted += handles.len() as u64;
            self.delete_messages(&handles).await?.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(deleted)
    }

    pub(crate) fn error(&self, error: RequestError) -> Error {
        error.about(&self.options.display_url, &self.name)
    }
}

/// The entries of a batch, with their positions as ids.
fn numbered<T, E>(
    items: impl IntoIterator<Item = T>,
    entry: impl Fn(T, String) -> Result<E, BuildError>,
) -> Result<Vec<E>, RequestError> {
    let entries = items.into_iter().enumerate().map(|(index, item)| entry(item, index.to_string()));
    entries.collect::<Result<_, _>>().map_err(|error| RequestError::Invalid(error.to_string()))
}

/// The outcome of each entry of a batch, in the order of the request. An entry has no HTTP status, so one is made up.
fn outcomes<'a>(
    count: usize,
    successful: impl Iterator<Item = &'a str> + Clone,
    failed: &[BatchResultErrorEntry],
) -> Vec<Result<(), RequestError>> {
    let outcome = |id: String| match failed.iter().find(|entry| entry.id == id) {
        Some(entry) => {
            let status = if entry.sender_fault { 400 } else { 500 };
            Err(RequestError::from_code(status, &entry.code, entry.message().unwrap_or_default()))
        }
        None if successful.clone().any(|done| done == id) => Ok(()),
        None => Err(RequestError::Unavailable("the response to a batch lacks an entry".to_owned())),
    };
    (0..count).map(|index| outcome(index.to_string())).collect()
}
