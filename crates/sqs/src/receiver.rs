//! Receives the messages of one queue by long polls, and settles them.
//!
//! The *session*, the shared consumer code, asks for messages by a [`Demand`], and extends the leases of those it gets.
//! A body in S3 is downloaded before the session gets its message, so this file extends that lease meanwhile.

mod details;
mod message;
mod outage;
mod policy;
mod receipt;
mod settler;

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use aws_sdk_sqs::operation::receive_message::builders::ReceiveMessageFluentBuilder;
use aws_sdk_sqs::types::MessageSystemAttributeName::{ApproximateReceiveCount, MessageGroupId};
use celeriac_broker::Error;
use celeriac_broker::leased::{Demand, Leased, LeasedQueue, QueueLimits};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use self::message::Received;
use self::outage::retry;
use self::receipt::Receipt;
use self::settler::Settler;
use crate::limits::MAX_BATCH;
use crate::names::{GROUP, is_fifo};
use crate::queue::SqsQueue;

/// The least time between empty polls unless `polling_interval` is set.
const PAUSE: Duration = Duration::from_secs(1);
/// The most downloads from S3 at a time, for each queue.
const DOWNLOADS: usize = 16;

pub(crate) struct Receiver {
    /// The queue, with a request timeout that allows for the wait of a long poll.
    queue: SqsQueue,
    settler: Settler,
    downloads: Semaphore,
}

impl Receiver {
    pub(crate) async fn open(mut queue: SqsQueue) -> Result<Self, Error> {
        Ok(Receiver {
            settler: Settler::open(&mut queue).await?,
            queue: queue.with_timeout(queue.options.client.read_timeout + queue.options.wait_time),
            downloads: Semaphore::new(DOWNLOADS),
        })
    }

    /// Builds a long poll. A worker that may not extend leases asks for none, so that the queue's own timeout applies.
    fn poll(&self, count: usize) -> ReceiveMessageFluentBuilder {
        let SqsQueue { name, url, sqs, options, .. } = &self.queue;
        let mut system = vec![ApproximateReceiveCount, MessageGroupId];
        system.extend(options.fetched_system.iter().map(|name| name.as_str().into()));
        let lease = self.settler.policy.may_change_visibility().then_some(self.queue.lease.as_secs() as i32);
        sqs.receive_message()
            .queue_url(url)
            .max_number_of_messages(count as i32)
            .wait_time_seconds(options.wait_time.as_secs() as i32)
            .set_visibility_timeout(lease)
            .set_message_system_attribute_names(Some(system))
            .set_message_attribute_names(Some(options.fetched_own.clone()).filter(|names| !names.is_empty()))
            // With this id, a retry gets the messages of a lost response, which would else block their groups.
            .set_receive_request_attempt_id(is_fifo(name).then(|| Uuid::new_v4().to_string()))
    }

    /// Reads messages, and leaves out those that are unreadable or whose leases have ended meanwhile.
    async fn read(&self, messages: Vec<Received>) -> Result<Vec<Leased>, Error> {
        let (finish, finished) = oneshot::channel();
        let reading = join_all(messages.iter().map(|one| self.read_one(one))).inspect(|_| drop(finish));
        let (read, held) = tokio::try_join!(reading.map(Ok), self.hold(&messages, finished))?;
        let (mut leased, mut blocked) = (Vec::new(), HashSet::new());
        for ((message, is_held), group) in
            read.into_iter().zip(held).zip(messages.iter().map(Received::group))
        {
            match message {
                Some(message) if is_held && !blocked.contains(&group) => leased.push(message),
                // No message overtakes an earlier one of its group.
                _ if is_fifo(&self.queue.name) => _ = blocked.insert(group),
                _ => {}
            }
        }
        Ok(leased)
    }

    async fn read_one(&self, message: &Received) -> Option<Leased> {
        let _permit = if message.is_in_s3() { self.downloads.acquire().await.ok() } else { None };
        message.read(&self.queue).await
    }

    /// Extends (`hide`) the leases of messages until they are read. Returns for each whether it is still held.
    async fn hold(
        &self,
        messages: &[Received],
        mut until: oneshot::Receiver<()>,
    ) -> Result<Vec<bool>, Error> {
        let (lease, mut held) = (self.queue.lease, vec![true; messages.len()]);
        // Extending after each quarter leaves enough for the session, which may wait half a lease before it extends.
        while timeout(lease / 4, &mut until).await.is_err() {
            let entries: Vec<_> =
                messages.iter().map(|one| (one.handle.as_str(), lease.as_secs() as u32)).collect();
            for (is_held, is_extended) in held.iter_mut().zip(self.settler.hide(&entries).await?) {
                *is_held &= is_extended;
            }
        }
        Ok(held)
    }
}

#[async_trait]
impl LeasedQueue for Receiver {
    fn limits(&self) -> QueueLimits {
        // When a message of a FIFO group fails, the later ones that were received with it are requeued too. If SQS
        // counts those deliveries, they would reach the dead-letter queue with it, so messages are received singly.
        let batch = if is_fifo(&self.queue.name) && self.counts_deliveries() { 1 } else { MAX_BATCH };
        QueueLimits {
            lease: self.queue.lease,
            receive_batch: batch,
            unlimited_batch: batch,
            receivers: 8,
            settle_batch: MAX_BATCH,
            settlers: 8,
        }
    }

    /// Whether returning a surplus message to the queue may harm it, so that the session keeps it. A redrive policy
    /// (SQS's dead-lettering) and a backoff policy count deliveries. And without the permission to change its
    /// visibility, the message would stay hidden for long.
    fn counts_deliveries(&self) -> bool {
        let (policy, own) = (&self.settler.policy, self.queue.options.predefined.get(&self.queue.name));
        policy.may_redrive()
            || !policy.may_change_visibility()
            || own.is_some_and(|own| !own.backoff_policy.is_empty())
    }

    /// The group within which the session keeps the order. Only a FIFO queue has such groups.
    fn group(&self, message: &Leased) -> Option<String> {
        let group = message.envelope.message.headers.get(GROUP).filter(|_| is_fifo(&self.queue.name));
        Some(group?.as_str()?.to_owned())
    }

    async fn receive(&self, demand: &Demand) -> Result<(), Error> {
        let (request, started) = (self.poll(demand.count()), Instant::now());
        let poll = || async {
            match demand.withdrawn().now_or_never() {
                Some(()) => Ok(Vec::new()),
                None => Ok(request.clone().send().await?.messages.unwrap_or_default()),
            }
        };
        let messages: Vec<_> =
            retry(&self.queue, poll).await?.into_iter().filter_map(Received::new).collect();
        if messages.is_empty() {
            let pause =
                self.queue.options.polling_interval.unwrap_or(PAUSE.saturating_sub(started.elapsed()));
            let _ = timeout(pause, demand.withdrawn()).await;
            return Ok(());
        }
        // Messages without a body in S3 are supplied before the downloads, unless a FIFO queue needs their order.
        let is_ordered = is_fifo(&self.queue.name);
        let (later, plain) = messages.into_iter().partition(|one| is_ordered || one.is_in_s3());
        demand.supply(self.read(plain).await?);
        demand.supply(self.read(later).await?);
        self.settler.policy.refresh(&self.queue).await; // reads the queue's attributes again if they are old
        Ok(())
    }

    async fn delete(&self, receipts: &[String]) -> Result<(), Error> {
        self.settler.delete(Receipt::decode_all(receipts)).await
    }

    async fn extend(&self, receipts: &[String], lease: Duration) -> Result<(), Error> {
        // A lease of zero requeues the message, which must work even if renewal is off.
        if !self.queue.renews && !lease.is_zero() {
            return Ok(());
        }
        let receipts = Receipt::decode_all(receipts);
        let entries: Vec<_> =
            receipts.iter().map(|one| (one.handle.as_str(), lease.as_secs() as u32)).collect();
        self.settler.hide(&entries).await.map(drop)
    }

    async fn reject(&self, receipts: &[String]) -> Result<(), Error> {
        self.settler.reject(Receipt::decode_all(receipts)).await
    }
}
