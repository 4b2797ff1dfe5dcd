//! The loop that receives the deliveries of the task queues and keeps the prefetch limit up to date.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Capabilities, Error, Event, Inbox, Session};
use chrono::{DateTime, Utc};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::backlog::{self, Backlog};
use super::eta::EtaTasks;
use super::orphans::OrphanedTasks;
use super::prefetch::{Inputs, Plan};
use super::queue_turns::Held;
use super::receive::{Received, Receiver};
use super::rotate_queues::QueueRotation;
use super::sessions::{self, Sessions};
use super::submit::Submitter;
use super::subscribe::{Subscriber, can_be_boosted};
use super::watchdog::{self, Watchdog};
use crate::acks::SessionAcks;
use crate::broker::connection::DisconnectReporter;
use crate::execute::Pool;
use crate::request::{self, HeldRequests, RequestInfo, Stage};
use crate::worker::consumer::{Change, Prefetching};

/// The most events that are taken from the inbox at once.
const BATCH: usize = 256;
/// How soon another runner is woken for requests that wait behind tasks which used to be short.
const WAKE: Duration = Duration::from_millis(5);
/// The longest wait for an ETA before the wall clock is read again: it may be set.
const CLOCK_CHECK: Duration = Duration::from_secs(60);

/// What the loop consists of.
pub(super) struct Parts {
    pub(super) subscriber: Subscriber,
    pub(super) receiver: Receiver,
    pub(super) submitter: Submitter,
    pub(super) watchdog: Watchdog,
    pub(super) orphans: Arc<OrphanedTasks>,
    pub(super) requests: Arc<HeldRequests>,
    pub(super) pool: Pool,
    pub(super) capabilities: Capabilities,
    pub(super) reporter: DisconnectReporter,
}

/// Receives deliveries until the step becomes quiet or the connection is lost.
pub(super) struct DeliveryLoop {
    parts: Parts,
    /// All sessions. The last one is that of the next two fields.
    sessions: Arc<Sessions>,
    session: Arc<dyn Session>,
    acks: Arc<SessionAcks>,
    eta: EtaTasks,
    /// The number of short tasks that the executor wants prefetched.
    boost: watch::Receiver<usize>,
    /// The current prefetch limit.
    plan: Plan,
    rotation: QueueRotation,
    /// Whether a queue counts its deliveries and may drop a message for that, as quorum queues do. A queue
    /// without a type may turn out to be one, by the default of its virtual host.
    counts_deliveries: bool,
    /// Whether the broker exempts tasks that wait for their ETA from the prefetch limit.
    exempts_eta: bool,
    backlog: Backlog,
    /// Whether tasks that can run have arrived since the limit was raised: more than usual may wait here.
    has_surplus: bool,
}

impl DeliveryLoop {
    pub(super) fn new(
        parts: Parts,
        sessions: Arc<Sessions>,
        session: Arc<dyn Session>,
        acks: Arc<SessionAcks>,
        plan: Plan,
    ) -> Self {
        DeliveryLoop {
            rotation: QueueRotation::new(&parts.subscriber, &*session, false),
            boost: parts.pool.executor.prefetch_boost(),
            parts,
            sessions,
            session,
            acks,
            eta: EtaTasks::new(),
            plan,
            counts_deliveries: false,
            exempts_eta: false,
            backlog: Backlog::default(),
            has_surplus: false,
        }
    }

    pub(super) async fn run(
        mut self,
        mut inbox: Inbox,
        mut changes: mpsc::UnboundedReceiver<Change>,
        mut quiet: watch::Receiver<bool>,
    ) {
        self.report_prefetching(self.prefetch_inputs());
        let mut events = Vec::with_capacity(BATCH);
        let mut idle_since = Instant::now();
        let mut boost = self.boost.clone();
        let mut more = false;
        loop {
            let outcome = tokio::select! {
                _ = quiet.changed() => return self.quiet(inbox).await,
                taken = inbox.recv_many(&mut events, BATCH) => {
                    idle_since = Instant::now();
                    if taken == 0 { Err(Error::Lost("the session ended".to_owned())) } else { self.take(&mut events).await }
                }
                Some(change) = changes.recv() => self.change(change).await,
                () = self.next_due() => Ok(()),
                () = self.parts.orphans.freed.notified() => Ok(()),
                Ok(()) = boost.changed() => Ok(()),
                () = self.rotation.next_check(&self.acks) => Ok(()),
                () = tokio::time::sleep(WAKE), if more => Ok(()),
                () = tokio::time::sleep(backlog::IDLE), if self.backlog.is_noticed() => {
                    self.backlog.end();
                    Ok(())
                }
                () = tokio::time::sleep_until(idle_since + watchdog::INTERVAL) => {
                    idle_since = Instant::now();
                    self.check_queues().await
                }
            };
            let outcome = match outcome {
                Ok(()) => match self.adapt(&mut inbox).await {
                    Ok(()) => self.replace_session(&mut inbox).await,
                    error => error,
                },
                error => error,
            };
            more = self.parts.pool.executor.wake();
            self.parts.receiver.reap();
            if let Err(error) = outcome {
                self.sessions.void();
                self.parts.reporter.report(error);
                return;
            }
        }
    }

    /// Stops consuming, and returns tasks that have not started to their queues.
    async fn quiet(mut self, mut inbox: Inbox) {
        self.parts.subscriber.unsubscribe_all(&*self.session).await;
        let returned = &self.parts.requests.returned;
        returned.add_unnamed(self.eta.parked());
        while let Ok(event) = inbox.try_recv() {
            if let Event::Lost(_) = event {
                self.sessions.void();
            } else if let Event::Delivery(delivery) = event {
                drop(self.acks.deliver(delivery.tag));
                if let (_, Ok(message)) = request::read(delivery, &self.parts.subscriber.settings.accept) {
                    returned.add(&message.headers);
                }
            }
        }
        sessions::void_when_lost(inbox, self.sessions.clone());
        self.give_back();
        self.parts.receiver.finish().await;
    }

    /// Waits until a task can start, by its ETA or its rate limit.
    async fn next_due(&self) {
        let wait = |due: DateTime<Utc>| {
            (due - self.parts.receiver.now()).to_std().unwrap_or_default().min(CLOCK_CHECK)
        };
        let eta = self.eta.next_due().map(|due| Instant::now() + wait(due));
        match eta.into_iter().chain(self.parts.submitter.next_due()).min() {
            Some(due) => tokio::time::sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    /// Submits the tasks that are due, and adapts the prefetch limit to the held tasks. Tasks that wait for
    /// their rate limit count for it, as in Celery: a worker must not collect them.
    async fn adapt(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        while let Some(request) = self.eta.pop_due(self.parts.receiver.now()) {
            request.info.progress.set_stage(Stage::Reserved);
            self.parts.submitter.submit(request);
        }
        let limit = self.parts.subscriber.settings.eta_task_limit;
        if self.eta.len() > 0 && self.eta.park(self.sessions.held(), limit) {
            tracing::info!(
                "worker_eta_task_limit ({limit}) is reached: the tasks that are due last stay in the broker"
            );
        }
        let changes = self.eta.take_changes();
        if !changes.is_empty() {
            self.exempts_eta = self.session.exempt_from_prefetch(&changes).await?;
        }
        let inputs = self.prefetch_inputs();
        let plan = inputs.plan();
        self.report_prefetching(inputs);
        let before = std::mem::replace(&mut self.plan, plan);
        if plan != before {
            self.acks.resize(plan.window.into());
        }
        if plan.prefetch != before.prefetch && !self.rotation.is_active() {
            tracing::debug!("prefetch count: {:?}", plan.prefetch);
            self.session.set_prefetch(plan.prefetch).await?;
        }
        if !before.is_boosted && plan.is_boosted {
            self.has_surplus = false;
        }
        if before.is_boosted && !plan.is_boosted {
            // After the limit has changed: the returned tasks must not be delivered again at once. What was
            // sent before that is returned as well.
            self.take_rest(inbox).await?;
            if self.has_surplus {
                self.parts.pool.executor.discard_waiting();
            }
        }
        self.rotate_queues().await
    }

    /// Shows remote control what the prefetch limit depends on.
    fn report_prefetching(&self, inputs: Inputs) {
        let plan = Inputs { pending_eta: 0, ..inputs }.plan();
        self.parts.subscriber.queues.set_prefetching(Prefetching {
            limit: plan.limit(),
            boosted_window: if plan.is_boosted { plan.window } else { 0 },
            scheduled: self.eta.len(),
            rate_limited: inputs.rate_limited,
            orphaned: inputs.orphaned,
        });
    }

    async fn rotate_queues(&mut self) -> Result<(), Error> {
        let (sessions, waiting) = (&self.sessions, self.eta.len());
        let window = usize::from(self.plan.window);
        let held =
            || Held { ready: sessions.held().saturating_sub(waiting), window, settled: sessions.acked() };
        let Parts { subscriber, submitter, .. } = &self.parts;
        self.rotation.advance(held, self.plan.prefetch, &*self.session, subscriber, submitter).await
    }

    /// Ends the rotation of the queues, and starts a new one: the queues have changed.
    async fn restart_rotation(&mut self) -> Result<(), Error> {
        self.rotation.end(self.plan.prefetch, &*self.session, &self.parts.subscriber).await?;
        self.rotation = self.new_rotation();
        Ok(())
    }

    fn new_rotation(&self) -> QueueRotation {
        QueueRotation::new(&self.parts.subscriber, &*self.session, self.counts_deliveries)
    }

    /// Opens another session for further deliveries when the current one has too many unsettled ones.
    async fn replace_session(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        if !self.session.counts_by_queue() || self.acks.held() < sessions::MAX_UNSETTLED {
            return Ok(());
        }
        let Parts { subscriber, reporter, .. } = &self.parts;
        let (session, next) = subscriber.connection.open_session(self.plan.prefetch).await?;
        subscriber.move_all(&*self.session, &*session).await?;
        let reporter = reporter.clone();
        let replaced = std::mem::replace(&mut self.session, session);
        self.take_rest(inbox).await?;
        let acks = std::mem::replace(&mut self.acks, SessionAcks::new(self.plan.window.into()));
        sessions::watch(std::mem::replace(inbox, next), replaced, acks, reporter.clone());
        self.sessions.add(self.session.clone(), self.acks.clone(), reporter);
        self.sessions.close_settled();
        self.rotation = self.new_rotation();
        Ok(())
    }

    /// Handles what has arrived already.
    async fn take_rest(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        let mut events: Vec<_> = std::iter::from_fn(|| inbox.try_recv().ok()).collect();
        self.take(&mut events).await
    }

    /// Submits the tasks whose rate limit allows it, and returns what the prefetch limit depends on.
    fn prefetch_inputs(&self) -> Inputs {
        let Parts { subscriber, submitter, pool, capabilities, .. } = &self.parts;
        let (were_limited, rate_limited) = submitter.submit_due();
        let boost = if self.backlog.is_noticed() { backlog::PREFETCH } else { 0 }.max(*self.boost.borrow());
        let can_boost = || {
            were_limited == 0
                && !self.counts_deliveries
                && !self.session.counts_deliveries()
                && subscriber.queues.lock().iter().all(can_be_boosted)
        };
        Inputs {
            boost: if boost > 0 && can_boost() { boost } else { 0 },
            pending_eta: if self.exempts_eta { 0 } else { self.eta.len() },
            rate_limited,
            orphaned: if self.acks.keeps_slots() { self.orphaned() } else { 0 },
            fixed: subscriber.queues.fixed_prefetch(),
            ..Inputs::new(&subscriber.settings, *capabilities, pool.max_concurrency())
        }
    }

    /// The number of orphaned tasks, without those whose messages were delivered again: these count by their
    /// new deliveries.
    fn orphaned(&self) -> usize {
        match self.parts.orphans.count() {
            0 => 0,
            count => count.saturating_sub(self.parts.requests.redelivered()),
        }
    }

    /// Returns all tasks that have not started to their queues.
    fn give_back(&mut self) {
        self.eta.give_back();
        self.parts.submitter.discard_waiting();
    }

    /// Applies a change by remote control.
    async fn change(&mut self, change: Change) -> Result<(), Error> {
        match change {
            Change::AddQueue(queue) => {
                self.parts.subscriber.add(&*self.session, &queue).await?;
                self.restart_rotation().await?;
            }
            Change::CancelQueue(queue) => {
                self.session.unsubscribe(&queue).await?;
                tracing::debug!("Canceled queue {queue}");
                self.restart_rotation().await?;
            }
            // The prefetch limit is computed again after every event.
            Change::Concurrency => {}
            Change::RateLimit(task) => self.parts.submitter.change_rate(&task),
        }
        Ok(())
    }

    async fn take(&mut self, events: &mut Vec<Event>) -> Result<(), Error> {
        if !events.is_empty() {
            self.parts.watchdog.delivered();
        }
        for event in events.drain(..) {
            match event {
                Event::Delivery(delivery) => {
                    let ack = self.acks.deliver(delivery.tag);
                    self.counts_deliveries |=
                        delivery.redelivered && delivery.message.headers.get("x-delivery-count").is_some();
                    let received = self.parts.receiver.receive(delivery, ack).await;
                    self.accept(received);
                }
                Event::Cancelled { queue } => self.subscribe_again(&queue).await?,
                Event::Lost(error) => return Err(error),
            }
        }
        if self.counts_deliveries && self.rotation.is_possible() {
            self.restart_rotation().await?;
        }
        Ok(())
    }

    fn accept(&mut self, received: Received) {
        self.backlog.note(&received);
        match received {
            Received::Ready(request) => {
                self.has_surplus = true;
                self.parts.submitter.submit(request);
            }
            Received::Scheduled(eta, request) => self.eta.insert(eta, request),
            Received::Discarded | Received::Repeated | Received::Ignored => {}
        }
    }

    /// Subscribes to a queue again after the broker has cancelled the subscription.
    async fn subscribe_again(&mut self, name: &str) -> Result<(), Error> {
        tracing::warn!("The broker cancelled the consumer of {name}; subscribing again");
        let queue = self.parts.subscriber.queues.lock().iter().find(|queue| queue.name() == name).cloned();
        let Some(queue) = queue else { return Ok(()) };
        // RabbitMQ 4.3 takes back messages that a consumer of a quorum queue has not settled in time, and
        // delivers them again. The messages of a deleted queue are gone.
        if self.parts.subscriber.connection.queue_len(name).await.is_ok() {
            // Only after a lost connection is a delivery recognized as that of a task which still runs.
            let is_taken = |info: &Arc<RequestInfo>| *info.origin.queue == *name && !info.is_settled();
            if self.parts.requests.at(Stage::Active).iter().any(is_taken) {
                return Err(Error::Lost(format!("the broker has taken back the running tasks of {name}")));
            }
            self.give_back();
        }
        let subscriber = &self.parts.subscriber;
        if subscriber.subscribe_or_forget(&*self.session, &queue).await? {
            subscriber.bind_delayed(&[queue]).await?;
        }
        Ok(())
    }

    /// Has the watchdog check the queues after a time without events. A worker with unsettled deliveries may
    /// get none for its prefetch limit, unless these wait for their ETA.
    async fn check_queues(&mut self) -> Result<(), Error> {
        let (held, waiting) = (self.sessions.held(), self.eta.len());
        let is_full = !self.exempts_eta && held >= usize::from(u16::MAX);
        if held > waiting || is_full || self.parts.orphans.count() > 0 {
            return Ok(());
        }
        self.parts.watchdog.check(&self.parts.subscriber.queue_lengths().await, waiting == 0)
    }
}
