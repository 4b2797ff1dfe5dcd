//! Moves limited tasks from their queues to the limit store, and takes from there what may start.
//!
//! | term | meaning |
//! |---|---|
//! | offer | asks the store to take a task. The store's *verdict* says whether it has, or why not. |
//! | round | one exchange with the store: it carries the offers, and takes tasks for free slots. One is under way at a time. |
//! | holder | the task that already has the unique key of an offered one, which may therefore be a duplicate |
//!
//! The worker takes a task only for a free slot, so no permit waits in a worker, and a rate is charged at the start.
//! The store and the queues take turns for the slots. When it is the store's turn, other requests are held back. When a
//! long task from the store ends, its slot stays free for a short *head start*, in which the broker can fill it.

mod demand;
mod holders;
mod offers;
mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::HeldRow;
use celeriac_broker::backoff::Backoff;
use celeriac_limits::{Source, Verdict};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, sleep_until, timeout};

use self::demand::Demand;
use self::holders::{Holders, Subject};
use self::offers::{Offers, Pending};
use self::turns::Turns;
use super::dispatcher::{Dispatcher, celery_count};
use super::receive::Receiver;
use crate::acks::AckHandle;
use crate::base::wall;
use crate::dispatch::{Input, Machine, State};
use crate::execute::Dismissal;
use crate::limits::{NoOffer, offer};
use crate::request::Request;
use crate::shared::Consumer;
use crate::shared::limiter::{Answer, Limiter, Round};

/// After this time without an answer, the store counts as unavailable.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// A redelivered duplicate waits so long before it is dismissed, because it comes again whenever its outcome cannot be
/// stored.
const DUPLICATE_PAUSE: Duration = Duration::from_secs(3);
/// The time between two rounds that only declare this worker's limits, while the store has different ones.
const DECLARE_INTERVAL: Duration = Duration::from_secs(1);
/// The broker's head start is the task's time divided by this, so that an empty queue costs little of a slot's time.
const HEAD_START_DIVISOR: u32 = 20;
/// Below this there is none, because such short tasks are prefetched anyway.
const MIN_HEAD_START: Duration = Duration::from_millis(1);
const MAX_HEAD_START: Duration = Duration::from_millis(250);
/// The longest pause after rounds in which other workers were faster.
const MAX_PAUSE: Duration = Duration::from_millis(256);
/// The most tasks that one round takes.
const MAX_ROOM: usize = 256;
/// How long the last offers may take when the worker stops consuming.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// The admission of limited tasks, for one connection to the broker.
pub(super) struct Admission {
    consumer: Arc<Consumer>,
    limiter: Arc<Limiter>,
    offers: Offers,
    holders: Holders,
    turns: Turns,
    /// How many clients the store had at its last answer. A rise means that a worker has started.
    clients: Option<u32>,
    flight: Option<Flight>,
    /// The earliest times for a round that takes a task, that carries offers, and that only declares limits.
    takes_at: Instant,
    offers_at: Instant,
    declares_at: Instant,
    /// The pause after a round in which other workers were faster. It doubles with each such round.
    pause: Duration,
    /// The pause after the next round whose offers the store does not take.
    refusals: Backoff,
    wake_at: Option<Instant>,
    /// Whether the store has a task for the next slot.
    is_due: bool,
    is_ending: bool,
    /// The sources (a queue with a task name) whose task is not registered here. The log warns once of each.
    unknown: BTreeSet<Source>,
}

/// A round that has not been answered yet.
struct Flight {
    answer: oneshot::Receiver<Answer>,
    since: Instant,
    offered: usize,
    /// Whether the round should bring a task: one was due, and a slot was free.
    expects_task: bool,
}

fn refusals() -> Backoff {
    Backoff::new(Duration::from_millis(250), Duration::from_secs(8))
}

fn first_after(now: Instant, times: &[Option<Instant>]) -> Option<Instant> {
    times.iter().flatten().copied().filter(|at| *at > now).min()
}

impl Admission {
    pub(super) fn new(consumer: &Arc<Consumer>) -> Option<Self> {
        let now = Instant::now();
        Some(Admission {
            limiter: consumer.limiter.clone()?,
            consumer: consumer.clone(),
            offers: Offers::default(),
            holders: Holders::default(),
            turns: Turns::default(),
            clients: None,
            flight: None,
            takes_at: now,
            offers_at: now,
            declares_at: now,
            pause: Duration::ZERO,
            refusals: refusals(),
            wake_at: Some(now),
            is_due: false,
            is_ending: false,
            unknown: BTreeSet::new(),
        })
    }

    /// Queues a limited request for the next round. `publication` is the id that the sender gave its message, and `row`
    /// is that message's row if the broker is a database.
    pub(super) async fn offer(
        &mut self,
        request: Box<Request>,
        publication: Option<String>,
        row: Option<HeldRow>,
        receiver: &mut Receiver,
    ) {
        self.wake_at = Some(Instant::now());
        match offer(&self.consumer, &request.info, publication, row).await {
            Ok(offer) => {
                self.offers.push(Pending { request, offer, since: Instant::now(), scheduled_holder: None })
            }
            Err(NoOffer::Unfit(reason)) => receiver.dismiss(request, Dismissal::Unfit(reason)).await,
            Err(NoOffer::NotNow) => receiver.requeue_undecoded(request).await,
        }
    }

    /// Waits until [`advance`](Self::advance) has something to do.
    pub(super) async fn wait(&self) {
        tokio::select! {
            () = self.limiter.permits.news.notified() => {}
            () = async { sleep_until(self.wake_at.unwrap_or_else(Instant::now)).await }, if self.wake_at.is_some() => {}
        }
    }

    /// Acts on the answer to the last round, and begins the next one if that is due. Returns whether the dispatch
    /// machine needs another step.
    pub(super) async fn advance(&mut self, dispatcher: &mut Dispatcher) -> bool {
        let was_due = self.is_due;
        let was_active = self.flight.is_some() || !self.offers.is_empty();
        self.take_answer(dispatcher).await;
        let now = Instant::now();
        for pending in self.holders.advance(&self.consumer, now) {
            self.offers.push(pending);
        }
        self.notice_new_clients(dispatcher);

        let is_usable = self.limiter.is_usable();
        self.wake_at = None;
        if self.flight.is_none() && is_usable {
            self.plan(&dispatcher.machine, now);
        }
        let deadline = self.flight.as_ref().map(|flight| flight.since + ANSWER_TIMEOUT);
        let is_unavailable = !is_usable || deadline.is_some_and(|at| at <= now);
        if is_unavailable {
            self.is_due = false;
        }
        dispatcher.machine.handle(Input::StoreIsDue(self.is_due));
        // Offers that cannot be stored now must not fill the prefetch count.
        if is_unavailable || now < self.offers_at {
            self.offers.exempt_up_to(self.consumer.settings.eta_task_limit, &mut dispatcher.machine);
        }
        self.wake_at =
            first_after(now, &[self.wake_at, deadline, Some(self.offers_at), self.holders.wake_at()]);
        was_active || was_due != self.is_due
    }

    async fn take_answer(&mut self, dispatcher: &mut Dispatcher) {
        let Some(mut flight) = self.flight.take() else { return };
        match flight.answer.try_recv() {
            Ok(answer) => self.finish(&flight, answer, dispatcher).await,
            Err(TryRecvError::Empty) => self.flight = Some(flight),
            // The offers may be the cause, and must not keep the worker from taking tasks.
            Err(TryRecvError::Closed) if flight.offered > 0 => {
                self.offers_at = Instant::now() + self.refusals.pause();
            }
            Err(TryRecvError::Closed) => {}
        }
    }

    fn notice_new_clients(&mut self, dispatcher: &mut Dispatcher) {
        let Some(view) = self.limiter.view() else { return };
        if self.clients.is_none_or(|before| before < view.clients) {
            dispatcher.handle(Input::Joined); // the new worker may want a share of the rate-limited tasks
        }
        self.clients = Some(view.clients);
    }

    /// Acts on the answer to a round: follows its verdicts, and passes the taken tasks to the dispatcher.
    async fn finish(&mut self, flight: &Flight, answer: Answer, dispatcher: &mut Dispatcher) {
        if answer.verdicts.len() < flight.offered {
            tracing::error!("The limit store is full, so new limited tasks stay with the broker");
            self.offers_at = Instant::now() + self.refusals.pause();
        } else if flight.offered > 0 {
            self.refusals = refusals();
        }
        for verdict in answer.verdicts.into_iter().take(flight.offered) {
            let Some(pending) = self.offers.pop(&mut dispatcher.machine) else { break };
            self.follow(verdict, pending, dispatcher).await;
        }
        if !answer.taken.is_empty() {
            self.pause = Duration::ZERO;
        } else if flight.expects_task {
            self.pause = (2 * self.pause).clamp(Duration::from_millis(1), MAX_PAUSE);
            self.takes_at = Instant::now() + self.pause;
        }
        let has_had_turn = flight.expects_task || !answer.taken.is_empty();
        for (delivery, permit, waited, task) in answer.taken {
            if self.is_ending {
                // A dropped permit returns its task to the store.
                break;
            }
            let id = permit.id().to_owned();
            if let Some(info) = dispatcher.receive(delivery, AckHandle::of(permit), None).await {
                info.progress.set_arrived(wall::now() - waited);
                self.limiter.permits.bind(&id, &info);
                self.turns.note_start(&info.origin.queue, &task);
            }
        }
        if has_had_turn {
            dispatcher.handle(Input::StoreHadTurn);
        }
    }

    /// Acknowledges a stored task, dismisses a duplicate, and lets any other wait for news of its holder.
    async fn follow(&mut self, verdict: Verdict, mut pending: Pending, dispatcher: &mut Dispatcher) {
        // `Doubtful` says that the holder may be gone. It is alive if its retry was found waiting in the broker.
        let verdict = match (verdict, pending.scheduled_holder.take()) {
            (Verdict::Doubtful(holder), Some(scheduled)) if holder == scheduled => Verdict::Duplicate(holder),
            (verdict, _) => verdict,
        };
        let (Verdict::Duplicate(holder) | Verdict::Running(holder) | Verdict::Doubtful(holder)) = &verdict
        else {
            return pending.request.ack_for_copy(); // the store has the task now
        };
        // A revoked holder does no work. The next offer `overrides` it: the store then does not count the call as its
        // duplicate.
        if self.consumer.revokes.contains(holder) && pending.offer.overrides.as_ref() != Some(holder) {
            pending.offer.overrides = Some(holder.clone());
            return self.offers.push(pending);
        }
        let has_paused = !pending.offer.is_redelivered || pending.since.elapsed() > DUPLICATE_PAUSE;
        if has_paused && let Verdict::Duplicate(holder) = verdict {
            return dispatcher.receiver.dismiss(pending.request, Dismissal::Duplicate(holder)).await;
        }
        // While the request waits, it does not count against the prefetch count.
        if self.holders.count() < self.consumer.settings.eta_task_limit {
            dispatcher.machine.shift(&mut pending.request, State::Unstored);
        }
        match verdict {
            // The result store knows whether the holder has ended, and some brokers know whether its retry waits there.
            Verdict::Running(holder) => self.holders.ask(holder, Subject::HasEnded, pending),
            Verdict::Doubtful(holder)
                if self.consumer.broker.transport.quirks().holds_countdowns
                    && pending.offer.overrides.as_ref() != Some(&holder) =>
            {
                self.holders.ask(holder, Subject::HasCountdown, pending);
            }
            _ => self.holders.pause(pending, Instant::now()),
        }
    }

    /// Begins a round if there is a reason for one, and otherwise sets the time of the next.
    fn plan(&mut self, machine: &Machine<Box<Request>>, now: Instant) {
        let Some(view) = self.limiter.view() else { return };
        let offers = if now >= self.offers_at { self.offers.next_round() } else { Vec::new() };
        // A machine `is_stuck` if all slots have long tasks.
        self.turns.update(&view.backlogs, machine.is_stuck(), now);
        // `wants` are the sources to take from, and `rests` those whose tasks others may pass. `due` is when a wanted
        // task may start, and `disagrees` says that the store has other limits than this worker.
        let Demand { wants, rests, due, disagrees } =
            Demand::of(&self.consumer, machine, &self.turns, &view, &offers, &mut self.unknown);
        self.limiter.set_rests(rests);
        if wants.is_empty() {
            self.is_due = false;
            return;
        }
        let head_start_end = self.head_start_end(machine).filter(|end| *end > now);
        let slots_for_broker = if head_start_end.is_some() { 1 } else { 0 };
        let room = self.free_slots(machine).saturating_sub(slots_for_broker).min(MAX_ROOM);
        let due = due.map(|due| due.max(self.takes_at));
        let is_due = due.is_some_and(|due| due <= now);
        self.is_due = is_due && head_start_end.is_none();

        // Permits of ended tasks go back in this round, and the store can give them to the next tasks in the same step.
        let may_follow = self.limiter.permits.has_changes() && wants.iter().any(|want| want.count > 0);
        let may_take = room > 0 && (is_due || may_follow);
        let must_declare = disagrees && now >= self.declares_at;
        let offered = offers.len();
        if offered > 0 || may_take || must_declare {
            let answer = self.limiter.ask(Round { offers, wants, room });
            self.flight = Some(Flight { answer, since: now, offered, expects_task: is_due && room > 0 });
            self.declares_at = now + DECLARE_INTERVAL;
        } else {
            self.wake_at = first_after(now, &[due, head_start_end]);
        }
    }

    /// Until when the slot of the store's last task is kept for a delivery from the broker. That applies only if no
    /// task of the queues has started since the store's turn (`owes_queues`).
    fn head_start_end(&self, machine: &Machine<Box<Request>>) -> Option<Instant> {
        let (ended, runtime) = self.limiter.permits.last_end()?;
        let head_start = runtime / HEAD_START_DIVISOR;
        if !machine.owes_queues() || head_start < MIN_HEAD_START {
            return None;
        }
        Some(ended + head_start.min(MAX_HEAD_START))
    }

    fn free_slots(&self, machine: &Machine<Box<Request>>) -> usize {
        let slots = if self.is_ending { 0 } else { self.consumer.pool.max_concurrency() };
        // A task with a custom Celery `Strategy`, or a discarded one, may have a permit and no slot. So Celery's
        // prefetch count, where 0 is no limit, bounds the permits.
        let max_permits = match celery_count(&self.consumer) {
            0 => usize::MAX,
            count => slots.max(count.into()),
        };
        let free_permits = max_permits.saturating_sub(self.limiter.permits.in_use());
        machine.free_for_store().min(slots).min(free_permits)
    }

    /// Stores the last offers: a message that returns to its queue after the store has got it might run twice.
    pub(super) async fn end(&mut self, dispatcher: &mut Dispatcher) {
        self.is_ending = true;
        let storing = async {
            self.advance(dispatcher).await;
            while self.flight.is_some() {
                self.wait().await;
                self.advance(dispatcher).await;
            }
        };
        let _ = timeout(END_TIMEOUT, storing).await;
        self.give_back(&mut dispatcher.machine);
    }

    /// Drops all offered requests, which returns them to their queues.
    pub(super) fn give_back(&mut self, machine: &mut Machine<Box<Request>>) {
        self.flight = None;
        self.limiter.forget_retries(); // the retries that have waited here return to their queues
        self.holders.take_all().for_each(|pending| self.offers.push(pending));
        while self.offers.pop(machine).is_some() {}
    }
}
