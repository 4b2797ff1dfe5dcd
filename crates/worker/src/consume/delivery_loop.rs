//! The loop that receives the deliveries of the task queues.

mod queues;

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Event, Inbox, Session};
use chrono::{DateTime, Utc};
use futures_util::future::OptionFuture;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::admission::Admission;
use super::backlog::{self, Backlog};
use super::eta::EtaTasks;
use super::gate::Gate;
use super::receive::{Received, Receiver};
use super::returns;
use super::sessions::{self, Sessions};
use super::submit::Submitter;
use super::subscribe::Subscriber;
use super::watchdog::{self, Watchdog};
use super::window::{Waiting, Window};
use crate::acks::{Limit, SessionAcks};
use crate::broker::connection::DisconnectReporter;
use crate::limits::is_limited;
use crate::request::{self, Request, Stage};
use crate::worker::consumer::{Change, Consumer};

/// The most events that are taken from the inbox at once.
const BATCH: usize = 256;
/// How soon another runner is woken for requests that wait behind tasks which used to be short.
const WAKE: Duration = Duration::from_millis(5);
/// The longest wait for an ETA before the wall clock is read again: it may be set.
const CLOCK_CHECK: Duration = Duration::from_secs(60);
/// How often a task that is due looks whether the broker answers again.
const CLAIM_CHECK: Duration = Duration::from_millis(100);
/// The time between two uses of queues that may have no consumer.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Why tasks return to their queues when the session has its lower limit.
#[derive(Clone, Copy, PartialEq)]
enum Return {
    /// A boost has ended.
    Surplus,
    /// They will not start soon.
    Stall,
}

/// What the loop consists of.
pub(super) struct Parts {
    pub(super) subscriber: Subscriber,
    pub(super) receiver: Receiver,
    pub(super) submitter: Submitter,
    pub(super) watchdog: Watchdog,
    pub(super) consumer: Arc<Consumer>,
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
    admission: Option<Admission>,
    /// The number of short tasks that the executor wants prefetched.
    boost: watch::Receiver<usize>,
    window: Window,
    returning: Option<Return>,
    /// When paused queues are used next.
    keep_alive_at: Instant,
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
        window: Window,
    ) -> Self {
        DeliveryLoop {
            boost: parts.consumer.pool.executor.prefetch_boost(),
            admission: Admission::new(&parts.consumer),
            parts,
            sessions,
            session,
            acks,
            eta: EtaTasks::new(),
            window,
            returning: None,
            keep_alive_at: Instant::now() + KEEP_ALIVE,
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
                () = self.window.orphans.freed.notified() => Ok(()),
                Ok(()) = boost.changed() => Ok(()),
                () = self.acks.limit_is_applied(), if self.returning.is_some() => self.return_waiting(&mut inbox).await,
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
                Ok(()) => match self.adapt().await {
                    Ok(()) => self.replace_session(&mut inbox).await,
                    error => error,
                },
                error => error,
            };
            more = self.parts.consumer.pool.executor.wake();
            self.parts.receiver.reap();
            if let Err(error) = outcome {
                self.sessions.void();
                self.session.keep_copies(&mut self.eta.copies());
                self.parts.reporter.report(error);
                return;
            }
        }
    }

    /// Stops consuming, and returns tasks that have not started to their queues.
    async fn quiet(mut self, mut inbox: Inbox) {
        self.parts.subscriber.unsubscribe_all(&*self.session).await;
        let returned = &self.parts.consumer.requests.returned;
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
        if let Some(admission) = &mut self.admission {
            self.parts.submitter.discard_waiting();
            admission.end(&mut self.parts.receiver, &self.parts.submitter).await;
        }
        self.session.keep_copies(&mut self.eta.copies());
        self.give_back();
        self.parts.receiver.finish().await;
    }

    /// Waits until a task can start, by its ETA or its limits, or the prefetch limit may change.
    async fn next_due(&self) {
        let least = if self.acks.has_claim() { Duration::ZERO } else { CLAIM_CHECK };
        let wait = |due: DateTime<Utc>| {
            (due - self.parts.receiver.now()).to_std().unwrap_or_default().clamp(least, CLOCK_CHECK)
        };
        let eta = self.eta.next_due().map(|due| Instant::now() + wait(due));
        let update = self.window.next_update();
        let due = [eta, self.parts.submitter.next_due(), update].into_iter().flatten().min();
        tokio::select! {
            Some(()) = OptionFuture::from(due.map(tokio::time::sleep_until)) => {}
            Some(()) = OptionFuture::from(self.admission.as_ref().map(Admission::wait)) => {}
            else => std::future::pending().await,
        }
    }

    /// Submits the tasks that are due, and adapts the prefetch limit to the held tasks. Tasks that wait for
    /// their rate limit count for it, as in Celery: a worker must not collect them.
    async fn adapt(&mut self) -> Result<(), Error> {
        // Without a claim they would be dropped, and the broker may come back without them.
        while self.acks.has_claim()
            && let Some(request) = self.eta.pop_due(self.parts.receiver.now())
        {
            request.info.progress.set_stage(Stage::Reserved);
            let is_limited = is_limited(&request.info.task, &self.parts.consumer.settings);
            self.submit(request, is_limited, true).await;
        }
        let limit = self.parts.subscriber.settings.eta_task_limit;
        if self.eta.len() > 0 && self.eta.park(self.sessions.held(), limit) {
            tracing::info!(
                "worker_eta_task_limit ({limit}) is reached: the tasks that are due last stay in the broker"
            );
        }
        let mut changes = self.eta.take_changes();
        if let Some(admission) = &mut self.admission {
            admission.advance(&mut self.parts.receiver, &self.parts.submitter).await;
            changes.extend(admission.take_changes());
        }
        if !changes.is_empty() {
            self.exempts_eta = self.session.exempt_from_prefetch(&changes).await?;
        }
        self.update_limit();
        Ok(())
    }

    fn waiting(&self) -> Waiting {
        Waiting {
            scheduled: self.eta.len(),
            are_exempt: self.exempts_eta,
            rate_limited: 0,
            elsewhere: self.parts.submitter.gate.as_ref().map_or(0, Gate::aside),
            limited: self.admission.as_ref().map(Admission::counts).unwrap_or_default(),
        }
    }

    fn update_limit(&mut self) {
        let Parts { submitter, subscriber, .. } = &self.parts;
        let waiting = Waiting { rate_limited: submitter.submit_due(), ..self.waiting() };
        let boost = if self.backlog.is_noticed() { backlog::PREFETCH } else { 0 }.max(*self.boost.borrow());
        let was_boosted = self.window.plan.is_boosted;
        let (limit, is_stalled) =
            self.window.update(&self.sessions, waiting, boost, self.session.counts_deliveries());
        self.acks.set_limit(limit);
        match (was_boosted, self.window.plan.is_boosted) {
            (false, true) => self.has_surplus = false,
            (true, false) => self.returning = Some(Return::Surplus),
            (false, false) if is_stalled => self.returning = Some(Return::Stall),
            _ => {}
        }
        if self.window.may_pause() {
            // A delivery may have used up the credit of a consumer.
            self.acks.flush_now();
            if self.window.is_busy && Instant::now() >= self.keep_alive_at {
                self.keep_alive_at = Instant::now() + KEEP_ALIVE;
                subscriber.keep_alive();
            }
        }
    }

    /// Call it when the session has its lower limit, so that nothing is delivered again at once. What was sent before that
    /// returns as well.
    async fn return_waiting(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        self.take_rest(inbox).await?;
        let Parts { consumer, submitter, .. } = &self.parts;
        let is_wanted = match self.returning.take() {
            // With a higher limit they would come back at once.
            Some(Return::Stall) if self.window.is_flowing() => false,
            Some(Return::Stall) => returns::are_harmless(consumer, &*self.session, &mut self.window).await?,
            _ => self.has_surplus,
        };
        if is_wanted {
            returns::give_back(consumer, submitter, &self.acks);
        }
        Ok(())
    }

    /// Opens another session for further deliveries when the current one has too many unsettled ones.
    async fn replace_session(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        if !self.session.counts_by_queue() || self.acks.held() < sessions::MAX_UNSETTLED {
            return Ok(());
        }
        let Parts { subscriber, reporter, .. } = &self.parts;
        let (session, next) = subscriber.connection.open_session(self.window.opening()).await?;
        let slots = self.window.counts_running().then(|| self.window.orphans.freed.clone());
        let acks = SessionAcks::new(Limit::Count(self.window.opening(), self.window.plan.window), slots);
        self.sessions.add(session.clone(), acks.clone(), reporter.clone());
        acks.set_limit(
            self.window.limit(&self.sessions, if self.exempts_eta { self.waiting().beside() } else { 0 }),
        );
        acks.begin(&*session).await?;
        subscriber.move_all(&*self.session, &*session).await?;
        let reporter = reporter.clone();
        let replaced = std::mem::replace(&mut self.session, session);
        self.take_rest(inbox).await?;
        let acks = std::mem::replace(&mut self.acks, acks);
        sessions::watch(std::mem::replace(inbox, next), replaced, acks, reporter);
        self.sessions.close_settled();
        self.update_limit();
        Ok(())
    }

    /// Handles what has arrived already.
    async fn take_rest(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        let mut events: Vec<_> = std::iter::from_fn(|| inbox.try_recv().ok()).collect();
        self.take(&mut events).await
    }

    /// Returns all tasks that have not started to their queues.
    fn give_back(&mut self) {
        self.eta.give_back();
        self.admission.iter_mut().for_each(Admission::give_back);
        self.parts.submitter.discard_waiting();
    }

    async fn take(&mut self, events: &mut Vec<Event>) -> Result<(), Error> {
        if !events.is_empty() {
            self.parts.watchdog.delivered();
        }
        for event in events.drain(..) {
            match event {
                Event::Delivery(delivery) => {
                    let ack = self.acks.deliver(delivery.tag);
                    self.window.counts_deliveries |=
                        delivery.redelivered && delivery.message.headers.get("x-delivery-count").is_some();
                    let received = self.parts.receiver.receive(delivery, ack).await;
                    self.accept(received).await;
                }
                Event::Cancelled { queue } => self.subscribe_again(&queue).await?,
                Event::Lost(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn accept(&mut self, received: Received) {
        self.backlog.note(&received);
        match received {
            Received::Ready(request) => {
                self.has_surplus = true;
                self.submit(request, false, true).await;
            }
            Received::Limited(request) => self.submit(request, true, false).await,
            Received::Scheduled(eta, request) => self.eta.insert(eta, request),
            Received::Discarded | Received::Repeated | Received::Ignored => {}
        }
    }

    /// Passes on a request that is due.
    async fn submit(&mut self, request: Box<Request>, is_limited: bool, is_announced: bool) {
        self.window.note(&request.info);
        match &mut self.admission {
            Some(admission) if is_limited => {
                admission.offer(request, is_announced, &mut self.parts.receiver).await
            }
            admission => {
                admission.iter_mut().for_each(Admission::end_streak);
                self.parts.submitter.submit(request);
            }
        }
    }
}
