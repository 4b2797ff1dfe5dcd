//! The channel of a session: it starts and cancels consumers, and sends settlements.
//!
//! The prefetch limit reaches the broker in one of three ways:
//! - By default, `adapt` starts and cancels consumers until each queue has the wanted limit, as `consumers` decides.
//! - After `keep_consumers`, a queue keeps its first consumer, and only the caller replaces that, by `renew`.
//! - After `keep_consumers(true)`, one limit also applies to the whole channel, and `set_limit` changes it in place.

mod renew;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{Delivery, Error, Event, Settlement, Subscription};
use futures_util::future::{OptionFuture, join, try_join_all};
use tokio::sync::{Mutex, RwLock, mpsc, oneshot};

use super::consumed_queues::ConsumedQueues;
use super::consumers::{Consumer, Consumers, Step};
use super::credit::Credit;
use super::deliveries::{forward, read};
use crate::client::{Channel, Notice};
use crate::declared_queues::DeclaredQueues;
use crate::io;
use crate::link::{Link, REQUEST_TIMEOUT, as_loss};
use crate::wire::frame::check_short_string;
use crate::wire::method::{self, Method};

/// How long the broker may take to close the channel. The program then continues.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ConsumingChannel {
    /// `None` once the session is closed.
    channel: RwLock<Option<Channel>>,
    /// Held while settlements are sent. `renew` also takes it, to hold them back while it replaces a consumer.
    settling: Mutex<()>,
    link: Link,
    /// The sender to the inbox, from which the session's owner reads deliveries; `None` once the session is closed. All
    /// other senders belong to the channel, so the inbox ends with the session.
    events: std::sync::Mutex<Option<mpsc::UnboundedSender<Event>>>,
    queues: Arc<ConsumedQueues>,
    declared: DeclaredQueues,
    /// Held while consumers start or end.
    limits: Mutex<Limits>,
    next_consumer: AtomicU64,
    /// The tags of deliveries whose tasks have failed, so that their requeueing counts towards the delivery limit.
    failed: std::sync::Mutex<HashSet<u64>>,
}

/// Prefetch limits; 0 is no limit.
#[derive(Default)]
struct Limits {
    /// The limit that each queue should have.
    wanted: u16,
    /// The limit that the next consumer gets, once it is set on the channel. Until then, the server's
    /// `default_consumer_prefetch` applies.
    next: Option<u16>,
    /// Whether consumers stay as they have started.
    keeps_consumers: bool,
    /// Whether `wanted` is the limit of the whole channel.
    is_shared: bool,
}

impl ConsumingChannel {
    pub(super) async fn open(
        link: Link,
        events: mpsc::UnboundedSender<Event>,
        declared: DeclaredQueues,
        limit: u16,
    ) -> Result<Self, Error> {
        let queues = Arc::<ConsumedQueues>::default();
        let (opening, watched, inbox) = (link.clone(), queues.clone(), events.clone());
        let report = move |notice| match notice {
            // Every close counts as a lost session, whatever its code. A late acknowledgement has the code 406, for
            // example, which otherwise means a conflicting declaration.
            Notice::Closed(_, text) => drop(inbox.send(Event::Lost(Error::Lost(text)))),
            Notice::Cancelled(tag) => watched.ended_by_broker(&tag, &inbox),
            Notice::Confirmed { .. } | Notice::Returned(_) => {}
        };
        let channel = io::run(async move { opening.open_channel(report).await }).await?;
        Ok(ConsumingChannel {
            channel: RwLock::new(Some(channel)),
            settling: Mutex::new(()),
            link,
            events: std::sync::Mutex::new(Some(events)),
            queues,
            declared,
            limits: Mutex::new(Limits { wanted: limit, ..Limits::default() }),
            next_consumer: AtomicU64::new(1),
            failed: std::sync::Mutex::default(),
        })
    }

    /// Sends a request. If the broker does not answer in time, the session is lost and its channel is closed.
    async fn ask<T>(
        &self,
        method: &str,
        request: impl AsyncFnOnce(&Channel) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let slot = self.channel.read().await;
        let channel = slot.as_ref().ok_or_else(closed)?;
        let error = tokio::select! {
            biased;
            answer = request(channel) => return answer,
            error = self.link.overdue(REQUEST_TIMEOUT, method) => error,
        };
        drop(slot);
        if let Some(events) = &*lock(&self.events) {
            let _ = events.send(Event::Lost(error.clone()));
        }
        *self.channel.write().await = None;
        Err(error)
    }

    /// Starts and cancels consumers until a queue has the wanted limit.
    async fn adapt(&self, limits: &mut Limits, queue: &str) -> Result<(), Error> {
        loop {
            let step = self.queues.lock().get(queue).and_then(|consumers| consumers.next_step(limits.wanted));
            match step {
                Some(Step::Start(limit)) => self.start(limits, queue.into(), limit).await?,
                Some(Step::Cancel(tag)) => self.cancel(queue, &tag).await?,
                None => return Ok(()),
            }
        }
    }

    /// Starts a consumer of the queue `name`, and the task that forwards its deliveries in the order of the `sorter`.
    async fn start(&self, limits: &mut Limits, name: Arc<str>, limit: u16) -> Result<(), Error> {
        let queue = &*name;
        let Some((subscription, sorter)) = self.queues.lock().get(queue).map(Consumers::starting) else {
            return Ok(());
        };
        let tag = format!("celeriac-{}", self.next_consumer.fetch_add(1, Ordering::Relaxed));
        let events = lock(&self.events).clone().ok_or_else(closed)?;
        // `basic.qos` is needed only if the limit changes. No limit applies to a consumer without acknowledgements.
        let is_new = !subscription.no_ack && limits.next.replace(limit) != Some(limit);
        let qos = if limits.is_shared { self.shared_qos(limit) } else { method::qos(limit) };
        let qos = is_new.then(|| self.ask("basic.qos", async |channel| channel.call(qos).await));
        let consume = self.ask("basic.consume", async |channel| channel.consume(&subscription, &tag).await);
        let (set, consumed) = join(OptionFuture::from(qos), consume).await;
        let deliveries = set.transpose().and(consumed)?;
        let (draining, drained) = oneshot::channel();
        // The credit counts what the broker may still send to this consumer. It gets 0 without a limit of its own.
        let credit = Arc::new(Credit::new(if subscription.no_ack || limits.is_shared { 0 } else { limit }));
        let consumer =
            Consumer { tag, queue: name.clone(), limit, exempt: 0, credit: credit.clone(), drained };
        if let Some(consumers) = self.queues.lock().get_mut(queue) {
            consumers.started(consumer);
            consumers.is_renewed |= limits.keeps_consumers;
        }
        io::spawn(forward(deliveries, name, sorter, self.queues.last_tag.clone(), credit, events, draining));
        Ok(())
    }

    /// The request for one limit for the whole channel. Only RabbitMQ means that by `global`. By the specification,
    /// `global` means the whole connection (`kombu/transport/pyamqp.py`, `qos_semantics_matches_spec`).
    fn shared_qos(&self, limit: u16) -> Method {
        if self.link.terms().is_rabbitmq() { method::global_qos(limit) } else { method::qos(limit) }
    }

    async fn cancel(&self, queue: &str, tag: &str) -> Result<(), Error> {
        let consumer = self.queues.lock().get_mut(queue).and_then(|consumers| consumers.remove(tag));
        if let Some(consumer) = consumer {
            self.end(consumer).await?;
        }
        if let Some(consumers) = self.queues.lock().get(queue) {
            consumers.cancelled();
        }
        Ok(())
    }

    /// Cancels a consumer, and waits until its last delivery is in the inbox.
    async fn end(&self, consumer: Consumer) -> Result<(), Error> {
        let cancel = method::cancel(&consumer.tag, /* no_wait */ false)?;
        self.ask("basic.cancel", async |channel| channel.call(cancel).await).await?;
        let _ = consumer.drained.await;
        Ok(())
    }

    pub(super) async fn subscribe(&self, subscription: Subscription) -> Result<(), Error> {
        check_short_string("the queue's name", &subscription.queue)?;
        let queue = subscription.queue.clone();
        let mut limits = self.limits.lock().await;
        let is_single_active = self.declared.has_single_consumer(&queue);
        {
            let mut queues = self.queues.lock();
            let consumers = queues.entry(queue.clone());
            let consumers = consumers.or_insert_with(|| Consumers::new(subscription, is_single_active));
            // Nothing is to do if the queue is consumed already.
            if std::mem::replace(&mut consumers.is_wanted, true) {
                return Ok(());
            }
            // `adapt` starts the first consumer, even if the caller replaces later ones by `renew`.
            consumers.is_renewed = false;
        }
        let started = self.adapt(&mut limits, &queue).await;
        if started.is_err() {
            self.queues.lock().remove(&queue);
        }
        started
    }

    pub(super) async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        let _changing = self.limits.lock().await;
        let known = self.queues.lock().remove(queue);
        for consumer in known.into_iter().flat_map(Consumers::into_all) {
            self.end(consumer).await?;
        }
        Ok(())
    }

    pub(super) async fn keep_consumers(&self, shares: bool) {
        let mut limits = self.limits.lock().await;
        limits.keeps_consumers = true;
        limits.is_shared = shares;
    }

    /// Takes up to `count` waiting messages by `basic.get`, whatever the limit is.
    pub(super) async fn fetch(&self, queue: Arc<str>, count: usize) -> Result<Vec<Delivery>, Error> {
        let getting = async |channel: &Channel| try_join_all((0..count).map(|_| channel.get(&queue))).await;
        let messages = self.ask("basic.get", getting).await?;
        let mut deliveries: Vec<_> = messages.into_iter().flatten().map(|one| read(one, &queue)).collect();
        deliveries.sort_unstable_by_key(|delivery| delivery.tag);
        Ok(deliveries)
    }

    pub(super) async fn set_limit(&self, wanted: u16) -> Result<(), Error> {
        let mut limits = self.limits.lock().await;
        limits.wanted = wanted;
        // A shared limit changes in place, once the first consumer has set one and waited for a possible refusal.
        if limits.is_shared && limits.next.is_some() && limits.next.replace(wanted) != Some(wanted) {
            // The broker keeps the order, so the settlements that follow need not wait for its answer.
            return self.channel.read().await.as_ref().ok_or_else(closed)?.send([self.shared_qos(wanted)]);
        }
        let queues: Vec<String> = self.queues.lock().keys().cloned().collect();
        for queue in queues {
            self.adapt(&mut limits, &queue).await.map_err(as_loss)?;
        }
        Ok(())
    }

    /// Changes how many deliveries of each consumer do not count towards the limit, such as tasks with an ETA.
    pub(super) async fn exempt(&self, changes: Vec<(Arc<str>, isize)>) -> Result<(), Error> {
        let mut limits = self.limits.lock().await;
        let mut changed: Vec<&str> = Vec::new();
        for (queue, change) in &changes {
            if let Some(consumers) = self.queues.lock().get_mut(&**queue) {
                consumers.exempt(queue, *change);
            }
            if !changed.contains(&&**queue) {
                changed.push(queue);
            }
        }
        for queue in changed {
            self.adapt(&mut limits, queue).await.map_err(as_loss)?;
        }
        Ok(())
    }

    pub(super) fn mark_failed(&self, tags: &[u64]) {
        lock(&self.failed).extend(tags);
    }

    pub(super) async fn settle(self: &Arc<Self>, settlements: &[Settlement]) -> Result<(), Error> {
        let _settling = self.settling.lock().await;
        for consumer in self.queues.lock().values().flat_map(Consumers::all) {
            consumer.credit.settle(settlements);
        }
        let methods = settlements.iter().map(|settlement| self.method_for(*settlement));
        self.channel.read().await.as_ref().ok_or_else(closed)?.send(methods)?;
        // A consumer that the broker has ended is cancelled only once its deliveries are settled. Only `AckThrough`,
        // which covers all tags up to its own, shows that.
        if self.queues.have_ended.load(Ordering::Relaxed) {
            for settlement in settlements {
                if let Settlement::AckThrough(tag) = *settlement {
                    let this = self.clone();
                    io::spawn(async move { this.cancel_ended(tag).await });
                }
            }
        }
        Ok(())
    }

    fn method_for(&self, settlement: Settlement) -> Method {
        match settlement {
            // `Keep` would acknowledge without freeing the place. AMQP cannot do that, so callers never use it.
            Settlement::Ack(tag) | Settlement::Keep(tag) => method::ack(tag, /* multiple */ false),
            Settlement::AckThrough(tag) => method::ack(tag, /* multiple */ true),
            // A requeue by `reject` counts for a quorum queue's delivery limit. Since RabbitMQ 4.3, `nack` does not.
            Settlement::Requeue(tag) if lock(&self.failed).remove(&tag) => method::reject(tag, true),
            Settlement::Requeue(tag) => method::requeue(tag, /* multiple */ false),
            Settlement::Reject(tag) => method::reject(tag, /* requeue */ false),
        }
    }

    /// Cancels the consumers that the broker has ended and whose deliveries are all settled.
    async fn cancel_ended(&self, settled: u64) {
        let mut limits = self.limits.lock().await;
        let ended =
            |(queue, consumers): (&String, &mut Consumers)| consumers.settled(settled).then(|| queue.clone());
        let queues: Vec<String> = self.queues.lock().iter_mut().filter_map(ended).collect();
        for queue in queues {
            // If the channel is lost, its callback reports that.
            let _ = self.adapt(&mut limits, &queue).await;
        }
        let have_ended = self.queues.lock().values().any(Consumers::have_ended);
        self.queues.have_ended.store(have_ended, Ordering::Relaxed);
    }

    pub(super) async fn close(self: &Arc<Self>) {
        lock(&self.events).take();
        let closing = async {
            // Held until the channel is closed, so that all other calls wait for that.
            let mut slot = self.channel.write().await;
            if let Some(channel) = slot.take() {
                let this = self.clone();
                let _ = io::run(async move { this.requeue_and_close(channel).await }).await;
            }
        };
        // A broker that does not answer must not delay the end of the program.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, closing).await;
    }

    /// Requeues all unsettled deliveries, then closes the channel. Deliveries that a quorum queue has to take
    /// back from a closed channel count as failed, towards its delivery limit.
    async fn requeue_and_close(&self, channel: Channel) -> Result<(), Error> {
        let consumers = std::mem::take(&mut *self.queues.lock());
        for consumer in consumers.into_values().flat_map(Consumers::into_all) {
            channel.send([method::cancel(&consumer.tag, /* no_wait */ true)?])?;
        }
        channel.send([method::requeue(0, /* multiple */ true)])?; // the tag 0 means all
        channel.close().await
    }
}

fn closed() -> Error {
    Error::Lost("the session was closed".to_owned())
}
