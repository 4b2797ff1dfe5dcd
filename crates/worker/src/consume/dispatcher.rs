//! Translates between the worker and the dispatch machine: the settings become its [`Rules`], the worker's state its [`Facts`],
//! and each delivery a [`Task`] with a [`Ticket`]. `dispatch/interface.rs` explains each rule and fact.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::backoff::random;
use celeriac_broker::{Connection, Delivery, Session, StandardFeature};
use chrono::{DateTime, Utc};
use tokio::sync::watch;
use tokio::time::Instant;

use super::queue_types::drops_messages;
use super::receive::{Received, Receiver};
use super::rescue::Rescue;
use super::unknown::UnknownTasks;
use super::worn::WornCountdowns;
use crate::acks::{AckHandle, Reports};
use crate::dispatch::{Broker, Facts, Input, Machine, NO_QUEUE, QueueId, Rules, State, Task, Ticket};
use crate::execute::Blocking;
use crate::limits::rank;
use crate::request::{Request, RequestInfo, delivery_count};
use crate::shared::Consumer;
use crate::task::Rate;

/// After a task with a larger body, adaptive delivery prefetches no more than Celery would for a while.
const MAX_LIGHT_BODY: usize = 64 << 10;
/// The assumed round trip to SQS and Pub/Sub. It is not measured, because each request is billed.
const CLOUD_ROUND_TRIP: Duration = Duration::from_millis(50);

/// The fields of a [`Dispatcher`] that outlive a connection.
pub(super) type Dispatch = (Machine<Box<Request>>, Arc<Reports>, Rescue);

pub(super) struct Dispatcher {
    consumer: Arc<Consumer>,
    pub machine: Machine<Box<Request>>,
    pub reports: Arc<Reports>,
    /// The tasks whose messages the broker has lost. They run from memory.
    pub rescue: Rescue,
    pub receiver: Receiver,
    pub unknown: UnknownTasks,
    /// The countdowns that are being replaced by copies, because their queue's delivery limit would soon drop them.
    pub worn: WornCountdowns,
    /// The prefetch count that the executor asks for, where it wants more than usual.
    pub boost: watch::Receiver<usize>,
}

/// The prefetch count by Celery's rule; 0 is no limit.
pub(crate) fn celery_count(consumer: &Consumer) -> u16 {
    let (slots, settings) = (consumer.pool.max_concurrency().max(1), &consumer.settings);
    // Celery multiplies `--concurrency` even for `solo`, which has one slot, and RabbitMQ delivers while `solo` blocks.
    let counts_solo_option = consumer.pool.executor.blocking() == Blocking::WhileRunning
        && consumer.broker.transport.quirks().pushes_deliveries
        && !consumer.app.policy.is_adaptive;
    let concurrency = if counts_solo_option { settings.concurrency.max(slots) } else { slots };
    let multiplied = concurrency.saturating_mul(settings.prefetch_multiplier.into());
    let count = consumer.queues.fixed_prefetch().map_or(multiplied, usize::from);
    count.min(settings.eta_task_limit.max(slots)).try_into().unwrap_or(u16::MAX)
}

/// Derives the machine's rules for one connection from the settings and the broker's abilities. [`Broker`] is the kind
/// of prefetch limit: one for each consumer (`Credit`) or queue (`ByQueue`), or a shared one that may be zero (`Exact`)
/// or may not (`Rough`).
pub(super) fn rules(consumer: &Consumer, connection: &dyn Connection, session: &dyn Session) -> Rules {
    let (settings, transport) = (&consumer.settings, &consumer.broker.transport);
    // `credit` is the control over RabbitMQ's consumers. With `kept_places`, an acknowledged task keeps its place.
    let broker = if session.credit().is_some() {
        Broker::Credit
    } else if session.counts_by_queue() {
        Broker::ByQueue
    } else if transport.capabilities().kept_places || session.can_be_exact() {
        Broker::Exact
    } else {
        Broker::Rough
    };
    let is_exact = matches!(broker, Broker::Credit | Broker::Exact);
    // A queue with a TTL, a maximum length or a low delivery limit could drop tasks that Celery's worker would hold.
    let drops = broker == Broker::Credit && consumer.queues.lock().iter().any(drops_messages);
    let (policy, reduces) =
        (&consumer.app.policy, consumer.app.config.worker_enable_prefetch_count_reduction);
    // Adaptive delivery and `worker_disable_prefetch` give each consumer of an AMQP server a count of its own.
    let allows_own_counts = connection.amqp().is_none_or(|amqp| amqp.keeps_consumer_limits());
    let is_adaptive = policy.is_adaptive && allows_own_counts;
    let grows = is_adaptive && consumer.pool.prefetches_by_time;
    Rules {
        broker,
        is_adaptive,
        reduction: if reduces { settings.prefetch_multiplier.into() } else { 0 },
        reduces_only_shared: consumer.installed.is_5_7,
        grows,
        // Long tasks lower the count only if the broker obeys exact limits and keeps the order, unlike SQS and Pub/Sub.
        shrinks: grows && is_exact && !drops && transport.supports(StandardFeature::Order),
        is_disabled: settings.disable_prefetch && allows_own_counts && is_exact,
        // Celery stops polling while its pool blocks. Standard delivery lets as few tasks wait for a slot as that does.
        beyond_slots: match consumer.pool.executor.blocking() {
            _ if is_adaptive || broker != Broker::Exact => None,
            Blocking::Never => None,
            Blocking::WhenFull => Some(1),
            Blocking::WhileRunning => Some(0),
        },
        fetches_past_countdowns: policy.fetches_past_countdowns,
        eta_task_limit: settings.eta_task_limit,
        acks_late: settings.task_acks_late,
        obeys_rates: !settings.disable_rate_limits,
        has_store: consumer.limiter.is_some(),
    }
}

impl Dispatcher {
    pub(super) fn new(consumer: &Arc<Consumer>, earlier: Option<Dispatch>, rules: Rules) -> Self {
        let mut facts = Facts::new(Instant::now());
        if consumer.broker.transport.quirks().bills_requests {
            facts.round_trip = CLOUD_ROUND_TRIP;
        }
        let (machine, reports, rescue) = earlier
            .unwrap_or_else(|| (Machine::new(facts, random().to_bits()), Arc::default(), Rescue::default()));
        let mut dispatcher = Dispatcher {
            consumer: consumer.clone(),
            machine,
            reports,
            rescue,
            receiver: Receiver::new(consumer, rules.is_standard()),
            unknown: UnknownTasks::new(consumer),
            worn: WornCountdowns::new(consumer),
            boost: consumer.pool.executor.prefetch_boost(),
        };
        dispatcher.measure();
        dispatcher.machine.connect(rules);
        dispatcher
    }

    pub(super) fn end(mut self) -> Dispatch {
        self.machine.actions.clear();
        (self.machine, self.reports, self.rescue)
    }

    pub(super) fn handle(&mut self, input: Input<Box<Request>>) {
        self.measure();
        self.machine.handle(input);
    }

    /// Brings the machine's facts up to date, and tells it which deliveries were settled or dropped (`reports`).
    pub(super) fn measure(&mut self) {
        let consumer = &*self.consumer;
        self.machine.facts = Facts {
            now: Instant::now(),
            wall: consumer.producer.now(),
            slots: consumer.pool.max_concurrency().max(1),
            load: consumer.pool.executor.load(),
            celery_count: celery_count(consumer).into(),
            is_from_step: consumer.queues.fixed_prefetch().is_some(),
            boost: *self.boost.borrow(),
            ended: consumer.requests.ended.count(),
            mean: consumer.requests.ended.mean(),
            is_observed: consumer.observer.as_ref().is_some_and(|observer| observer.minds_received()),
            is_held_back: consumer.pool.outbox.is_full(),
            visibility_timeout: consumer.broker.transport.visibility_timeout(),
            ..self.machine.facts
        };
        self.reports.take().into_iter().for_each(|report| self.machine.handle(Input::Left(report)));
    }

    /// Gives the machine the tasks that are to run from memory now.
    pub(super) fn release_rescued(&mut self) {
        while let Some(mut request) = self.rescue.take_due(self.machine.facts.wall) {
            let mut ticket = self.machine.deliver(Some((NO_QUEUE, /* is_current */ false)));
            ticket.acks_late = request.info.policy.acks_late;
            request.ack.track(ticket, &self.reports);
            self.machine.handle(Input::Received(request, /* eta */ None));
        }
    }

    /// Takes a delivery, and returns its details if it is a task that may run. `from` is its queue and whether that
    /// queue's current consumer has delivered it, or `None` for the limit store.
    pub(super) async fn receive(
        &mut self,
        delivery: Delivery,
        mut ack: AckHandle,
        from: Option<(QueueId, bool)>,
    ) -> Option<Arc<RequestInfo>> {
        ack.track(self.machine.deliver(from), &self.reports);
        let copy = self.worn.copy_of(&delivery); // `None` unless it has returned often
        let (mut request, eta) = match self.receiver.receive(delivery, ack).await? {
            Received::Task(request, eta) => (request, eta),
            Received::Repeated => {
                self.machine.handle(Input::Repeated);
                return None;
            }
            Received::Unknown(task) => {
                self.unknown.hold(*task, &mut self.machine, &mut self.receiver);
                return None;
            }
        };
        let info = request.info.clone();
        describe(request.ticket_mut(), &info, &self.consumer, eta.is_some());
        // The broker still has this countdown, so `rescue` must not also run it from memory.
        if from.is_some() && info.origin.redelivered && info.headers.eta.is_some() {
            self.rescue.note_redelivery(&info);
        }
        match eta.zip(copy) {
            Some((eta, copy)) => self.worn.replace(request, eta, copy, &mut self.machine),
            None => self.machine.handle(Input::Received(request, eta)),
        }
        Some(info)
    }
}

/// Notes on its ticket what the machine has to know of a request.
fn describe(ticket: &mut Ticket, info: &RequestInfo, consumer: &Consumer, is_scheduled: bool) {
    ticket.acks_late = info.policy.acks_late;
    ticket.is_redelivered = info.origin.redelivered;
    ticket.is_large = info.size() > MAX_LIGHT_BODY;
    ticket.rank = rank(consumer, info); // its priority in its queue, lowest first
    ticket.is_worn = ticket.is_redelivered && delivery_count(&info.headers.other) > Some(1);
    ticket.can_expire = info.can_expire();
    // The mark is a header that an earlier worker has added when it left the task to others.
    ticket.was_passed_on = !is_scheduled && info.mark().is_some();
    // A suspect may have started elsewhere, so the judge is asked before it runs. A *fatal* delivery ended in a crash.
    ticket.is_suspect = consumer.recovery.as_ref().is_some_and(|log| log.examines(info))
        && ticket.acks_late
        && (ticket.is_redelivered || info.fatal_deliveries() > 0);
    ticket.runs_alone = ticket.is_suspect && info.runs_alone();
    ticket.is_last_attempt = ticket.is_suspect && info.is_last_attempt(consumer.settings.max_deliveries);
}

impl Task for Box<Request> {
    type Parked = AckHandle;
    type Question = Arc<RequestInfo>;

    fn ticket(&self) -> &Ticket {
        &self.ack.ticket
    }

    fn ticket_mut(&mut self) -> &mut Ticket {
        &mut self.ack.ticket
    }

    fn show(&self, state: State) {
        self.info.progress.set_state(state);
    }

    fn fingerprint(&self) -> u64 {
        self.info.fingerprint()
    }

    fn name(&self) -> &str {
        &self.info.task.name
    }

    fn queue(&self) -> &Arc<str> {
        &self.info.origin.queue
    }

    fn rate(&self) -> Option<Rate> {
        self.info.task.rate()
    }

    fn has_limits(&self) -> bool {
        self.info.limiting_task().task.has_limits()
    }

    fn expires(&self) -> Option<DateTime<Utc>> {
        self.info.headers.expires
    }

    fn question(&self) -> Arc<RequestInfo> {
        self.info.clone()
    }

    fn park(self) -> AckHandle {
        self.ack
    }
}
