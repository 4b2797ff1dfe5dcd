//! Deletes received messages and changes their visibility, also through a short outage. A *lease* is the time for which
//! the worker hides a message, and which it renews. A *receipt* has the handle of one delivery.

use std::sync::atomic::Ordering;
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::outage::retry;
use super::policy::QueueRules;
use super::receipt::{Backoff, Receipt};
use crate::error::RequestError;
use crate::queue::{Outcomes, SqsQueue};

/// How long acknowledgements wait at most for the deletion of large bodies in S3. A twelfth of the lease caps this.
const MAX_CLEANUP: Duration = Duration::from_secs(10);
/// The least time for an attempt, however short a lease is.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Settler {
    /// The queue, with a request timeout that leaves time for a second attempt within a lease.
    queue: SqsQueue,
    pub policy: QueueRules,
}

impl Settler {
    /// Finds out what the worker may do with the queue, and sets its lease.
    pub(super) async fn open(queue: &mut SqsQueue) -> Result<Self, Error> {
        let policy = QueueRules::new();
        let queue_timeout = match policy.read(queue).await {
            Ok(found) => found.visibility_timeout,
            // The URL of a predefined queue may be wrong.
            Err(missing @ RequestError::Missing(_)) => return Err(queue.error(missing)),
            Err(_) => queue.options.visibility_timeout,
        };
        queue.longest_timeout.fetch_max(queue_timeout, Ordering::Relaxed);
        if queue.options.lease.is_none() {
            // A dead worker's messages must return no later than on Celery. 2 s is the shortest lease allowed.
            queue.lease = Duration::from_secs(queue.lease.as_secs().min(u64::from(queue_timeout)).max(2));
        }
        let limit = queue.options.client.read_timeout.min(MIN_TIMEOUT.max(queue.lease / 4));
        let settler = Settler { queue: queue.with_timeout(limit), policy };
        // Tests the permission with a made-up handle. A worker that may not extend leases must not ask for short ones.
        let _ = settler.try_hide(&[("permission-check", 0)]).await;
        Ok(settler)
    }

    /// Hides each receipt handle's message for so many seconds, and returns for each whether it may still be held.
    pub(super) async fn hide(&self, entries: &[(&str, u32)]) -> Result<Vec<bool>, Error> {
        self.settle("ChangeMessageVisibility", || self.try_hide(entries)).await
    }

    pub(super) async fn delete(&self, receipts: Vec<Receipt>) -> Result<(), Error> {
        let handles: Vec<_> = receipts.iter().map(|receipt| receipt.handle.as_str()).collect();
        let deleted = self.settle("DeleteMessage", || self.queue.delete_messages(&handles)).await?;
        // A message that was not deleted comes again, and still needs its body in S3.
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
            let _ = timeout(MAX_CLEANUP.min(self.queue.lease / 12), join_all(deletions)).await;
        }
        Ok(())
    }

    /// Deletes rejected messages. As in kombu 5.7, a message stays instead if a backoff policy retries it, or if SQS
    /// may move it to a dead-letter queue. With an older kombu, all stay, and their receipts say so by `is_kept`.
    pub(super) async fn reject(&self, receipts: Vec<Receipt>) -> Result<(), Error> {
        let (all_stay, queue_timeout) = match self.policy.read(&self.queue).await {
            Ok(found) => (found.has_redrive_policy, found.visibility_timeout),
            Err(error) => {
                let name = &self.queue.name;
                tracing::warn!(
                    "Cannot read the redrive policy of {name}, so rejected messages stay in it: {error}"
                );
                (true, self.queue.options.visibility_timeout)
            }
        };
        let (staying, unwanted): (Vec<_>, _) =
            receipts.into_iter().partition(|one| all_stay || one.is_kept || one.backoff != Backoff::None);
        let entries: Vec<_> =
            staying.iter().map(|one| (one.handle.as_str(), one.delay(queue_timeout))).collect();
        self.hide(&entries).await?;
        self.delete(unwanted).await
    }

    /// One attempt of [`hide`](Self::hide). A missing permission is recorded and counts as success, because kombu works
    /// without it: the queue's visibility timeout then applies.
    async fn try_hide(&self, entries: &[(&str, u32)]) -> Outcomes {
        let outcomes = self.queue.change_visibility(entries).await;
        let refusal = match &outcomes {
            Ok(each) => each.iter().filter_map(|one| one.as_ref().err()).find(|error| error.may_be_refusal()),
            Err(error) => error.may_be_refusal().then_some(error),
        };
        let Some(refusal) = refusal else {
            if outcomes.as_ref().is_ok_and(|outcomes| !outcomes.is_empty()) {
                self.policy.allow_visibility(true);
            }
            return outcomes;
        };
        if self.policy.allow_visibility(false) {
            tracing::warn!(
                "sqs:ChangeMessageVisibility is denied for {}, so a task that is held for longer than the queue's \
                 visibility timeout is delivered again: {refusal}",
                self.queue.name
            );
        }
        Ok(vec![Ok(()); entries.len()])
    }

    /// Calls a batch action that is safe to repeat, and returns which entries have succeeded.
    async fn settle<F>(&self, action: &str, request: impl Fn() -> F) -> Result<Vec<bool>, Error>
    where
        F: Future<Output = Outcomes>,
    {
        let succeeded = |outcome| match outcome {
            Ok(()) => Ok(true),
            // The lease has expired, or has reached its limit of 12 hours.
            Err(RequestError::Invalid(reason)) => {
                tracing::warn!("A message of {} may be delivered again: {action}: {reason}", self.queue.name);
                Ok(false)
            }
            Err(error) => Err(error),
        };
        retry(&self.queue, || async { request().await?.into_iter().map(succeeded).collect() }).await
    }
}
