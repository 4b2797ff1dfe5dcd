//! Keeps the delivery loop subscribed: at its start, after changes by remote control, when the broker cancels a
//! consumer, and when a session is *full*: it has so many unsettled deliveries that RabbitMQ gets slow. It also has the
//! watchdog check queues that deliver nothing. `sharing` says whether a session's queues share one prefetch limit.
//! A session has `credit` if the broker pushes messages to each consumer up to a limit of its own, as RabbitMQ does.

use std::mem::replace;
use std::sync::Arc;

use celeriac_broker::{Error, Inbox, Prefetch, Session, SharedPrefetch};
use futures_util::StreamExt;
use futures_util::future::OptionFuture;

use super::DeliveryLoop;
use crate::acks::{SessionAcks, consumer_timeout};
use crate::broker::topology::TaskQueue;
use crate::consume::dispatcher::Dispatcher;
use crate::consume::rescue::is_deleted;
use crate::consume::{delayed_delivery, sessions};
use crate::dispatch::{Broker, Input, Rules};
use crate::request::{RequestInfo, Stage};
use crate::shared::Change;

impl DeliveryLoop {
    /// Subscribes the first session of a connection to all queues.
    pub(in crate::consume) async fn subscribe(&mut self, rules: &Rules) -> Result<(), Error> {
        let (connection, queues) = (&*self.subscriber.connection, self.consumer.queues.all());
        // A missing queue proves that its messages are lost, so this comes before the queues are declared again.
        self.dispatcher.rescue.examine(connection, &self.consumer).await?;
        for queue in &queues {
            self.types.examine(connection, queue).await?;
        }
        let limit = self.begin_session(&queues);
        self.keep_consumers(&*self.session).await;
        // With `Exact`, the queues share the limit. The first would use all of it, ahead of urgent tasks in the others.
        let waits_for_all = rules.broker == Broker::Exact && queues.len() > 1;
        self.apply_limit(if waits_for_all { Prefetch::Nothing } else { limit }).await?;
        for queue in &queues {
            if self.subscriber.subscribe_or_forget(&*self.session, queue).await? {
                self.subscribed(queue);
            }
        }
        if waits_for_all {
            self.apply_limit(limit).await?;
        }
        if rules.shrinks || self.session.credit().is_some() {
            // A prefetch count that shrinks for long tasks depends on the round trip, so it gets a second sample.
            let samples = if rules.shrinks { 2 } else { 1 };
            self.dispatcher.machine.facts.round_trip = self.subscriber.round_trip(samples).await;
        }
        self.consumer.queues.set_prefetching(self.dispatcher.machine.prefetching());
        self.consumer.requests.note_session(&self.acks);
        self.sessions.add(self.session.clone(), self.acks.clone(), self.reporter.clone());
        Ok(())
    }

    async fn apply_limit(&mut self, limit: Prefetch) -> Result<(), Error> {
        self.acks.set_limit(limit, /* batch */ 1);
        self.acks.send(&*self.session, 0).await // 0 holds back no acknowledgement
    }

    /// Tells the machine of a new session for these queues, and returns its prefetch limit.
    fn begin_session(&mut self, queues: &[TaskQueue]) -> Prefetch {
        self.open.sharing = self.types.sharing(queues);
        self.dispatcher.handle(Input::Opened(self.open.sharing));
        self.opening(queues)
    }

    fn opening(&mut self, queues: &[TaskQueue]) -> Prefetch {
        let rules: Vec<_> = queues.iter().map(|queue| self.types.rules(queue, self.open.sharing)).collect();
        self.dispatcher.machine.opening(&rules)
    }

    /// Tells RabbitMQ's transport not to replace consumers when the session's limit changes: the machine decides that.
    fn keep_consumers<'a>(&self, session: &'a dyn Session) -> impl Future + use<'a> {
        let shares = self.open.sharing != SharedPrefetch::No;
        OptionFuture::from(session.credit().map(|credit| credit.keep_consumers(shares)))
    }

    /// Sets the limit for the next subscription, because a consumer of RabbitMQ may have to keep the one that it starts with.
    pub(super) async fn prepare_subscription(&mut self) -> Result<(), Error> {
        self.finish_requests().await?;
        if self.session.credit().is_none() {
            return Ok(());
        }
        let limit = self.opening(&self.consumer.queues.all());
        self.acks.set_limit(limit, /* batch */ 1);
        self.session.set_prefetch(limit).await
    }

    /// Tells the machine of a new consumer. A queue that was subscribed before keeps its id.
    pub(super) fn subscribed(&mut self, queue: &TaskQueue) {
        self.open.last_queue += 1;
        let id = self.open.queues.get(queue.name()).map_or(self.open.last_queue, |(id, _)| *id);
        // Only a renewal fills the second field, by which it tells the new consumer's deliveries from older ones.
        self.open.queues.insert(queue.name().to_owned(), (id, None));
        self.dispatcher.handle(Input::Subscribed(id, self.types.rules(queue, self.open.sharing)));
    }

    pub(super) fn unsubscribed(&mut self, name: &str) {
        if let Some((id, _)) = self.open.queues.remove(name) {
            self.dispatcher.handle(Input::Unsubscribed(id));
        }
    }

    /// Waits for all *fetches*, which take messages beyond a consumer's limit, and *renewals*, which replace a consumer
    /// to change its limit. A late renewal would replace a new consumer, and a fetch's tags belong to this session.
    pub(super) async fn finish_requests(&mut self) -> Result<(), Error> {
        self.step().await?;
        while let Some(renewed) = self.open.renewals.next().await {
            self.dispatcher.handle(renewed?);
        }
        while let Some(fetched) = self.open.fetches.next().await {
            self.take_fetched(fetched).await?;
        }
        Ok(())
    }

    pub(super) async fn change(&mut self, change: Change, inbox: &mut Inbox) -> Result<(), Error> {
        match change {
            Change::AddQueue(queue) => {
                self.types.examine(&*self.subscriber.connection, &queue).await?;
                // Only classic queues can share a limit, so any other needs a session without a shared one.
                if self.open.sharing != SharedPrefetch::No && !self.types.is_classic(&queue) {
                    self.replace_session(inbox).await?;
                }
                self.prepare_subscription().await?;
                if self.subscriber.add(&*self.session, &queue).await?
                    && !self.open.queues.contains_key(queue.name())
                {
                    self.subscribed(&queue);
                }
            }
            Change::CancelQueue(queue) => {
                self.session.unsubscribe(&queue).await?;
                tracing::debug!("Canceled queue {queue}");
                self.unsubscribed(&queue);
            }
            // The loop reads the number of slots and the clock anew after every event.
            Change::Concurrency | Change::Clock => {}
            Change::RateLimit(name) => {
                let rate = self.consumer.tasks.get(&name).and_then(|task| task.rate());
                self.dispatcher.handle(Input::RateChanged(name, rate));
            }
        }
        Ok(())
    }

    /// Whether the session has too many unsettled deliveries, and can be replaced. It cannot if a queue may *strand*
    /// them: after a node's crash, a quorum queue does not take back the deliveries of a cancelled consumer.
    pub(super) fn is_session_full(&self) -> bool {
        let sharing = self.dispatcher.machine.sharing();
        let may_strand = |queue: &TaskQueue| self.types.rules(queue, sharing).may_strand;
        // `counts_by_queue` is true for RabbitMQ, whose prefetch limit applies to each queue.
        self.session.counts_by_queue()
            && self.acks.held() >= sessions::MAX_UNSETTLED
            && !self.consumer.queues.lock().iter().any(may_strand)
    }

    /// Opens another session for further deliveries.
    pub(super) async fn replace_session(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        self.finish_requests().await?;
        let queues = self.consumer.queues.all();
        let limit = self.begin_session(&queues);
        let (session, next) = self.subscriber.connection.open_session(limit).await?;
        self.keep_consumers(&*session).await;
        let acks = SessionAcks::new(&*session, limit);
        self.consumer.requests.note_session(&acks);
        self.sessions.add(session.clone(), acks.clone(), self.reporter.clone());
        // In this order, because a queue may be deleted with its last consumer.
        for queue in &queues {
            self.subscriber.subscribe_or_forget(&*session, queue).await?;
        }
        for queue in &queues {
            self.session.unsubscribe(queue.name()).await?;
        }
        self.take(&mut std::iter::from_fn(|| inbox.try_recv().ok()).collect()).await?;
        let (session, acks) = (replace(&mut self.session, session), replace(&mut self.acks, acks));
        sessions::watch(replace(inbox, next), session, acks, self.reporter.clone());
        self.sessions.close_settled();
        queues.iter().for_each(|queue| self.subscribed(queue));
        Ok(())
    }

    /// Subscribes to a queue again after the broker has cancelled the subscription.
    pub(super) async fn subscribe_again(&mut self, name: &str) -> Result<(), Error> {
        tracing::warn!("The broker cancelled the consumer of {name}; subscribing again");
        let queue = self.consumer.queues.lock().iter().find(|queue| queue.name() == name).cloned();
        let Some(queue) = queue else { return Ok(()) };
        // RabbitMQ 4.3 takes back messages that a consumer of a quorum queue has not settled in time, and
        // delivers them again. The messages of a deleted queue are gone.
        let length = self.subscriber.connection.queue_len(name).await;
        // A classic queue that exists counts as deleted too: another worker may have declared it again.
        let was_deleted = length.as_ref().map_or_else(is_deleted, |_| self.types.is_classic(&queue));
        // The countdowns of a deleted queue run from memory, except on Redis, where a delivery outlasts its queue.
        if was_deleted && !self.consumer.broker.transport.quirks().leases_outlast_queues {
            let Dispatcher { machine, rescue, .. } = &mut self.dispatcher;
            for request in machine.take_scheduled(|request| *request.info.origin.queue == *name) {
                rescue.keep(request);
            }
        }
        // Unless the queue is gone, it may redeliver the waiting tasks, also if its node is down now. So they go back.
        if length.is_ok() || !was_deleted {
            // A task that still runs forces a reconnect: only then is its second delivery recognized as such.
            let is_taken = |info: &Arc<RequestInfo>| *info.origin.queue == *name && !info.is_settled();
            if length.is_ok() && self.consumer.requests.at(Stage::Active).iter().any(is_taken) {
                return Err(consumer_timeout(name));
            }
            self.give_back();
        }
        self.types.examine(&*self.subscriber.connection, &queue).await?;
        self.prepare_subscription().await?;
        if !self.subscriber.subscribe_or_forget(&*self.session, &queue).await? {
            self.unsubscribed(name);
            return Ok(());
        }
        self.subscribed(&queue);
        delayed_delivery::bind(&self.consumer, &*self.subscriber.connection, &[queue]).await
    }

    /// Has the watchdog check the queues after a time without events. A worker with unsettled deliveries may
    /// get none for its prefetch limit, unless these wait for their ETA.
    pub(super) async fn check_queues(&mut self) -> Result<(), Error> {
        let machine = &self.dispatcher.machine;
        let scheduled = machine.prefetching().scheduled;
        // A broker that does not exempt countdowns from its limit, or caps them, stops at 65,535. That is no stall.
        let limits_countdowns =
            !machine.facts.exempts || self.consumer.broker.transport.quirks().limits_countdowns;
        let is_full = limits_countdowns && scheduled >= usize::from(u16::MAX);
        // With `has_left`, the worker has started no task for so long that it leaves its queues to others on purpose.
        if self.open.stuck.has_left || !machine.is_idle() || is_full {
            return Ok(());
        }
        self.watchdog.check(&self.subscriber.queue_lengths().await, /* may_reconnect */ scheduled == 0)
    }
}
