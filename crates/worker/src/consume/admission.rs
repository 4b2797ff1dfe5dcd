//! Moves limited tasks from their queues to the store of limits, and takes from there what may start.
//!
//! It takes a task only for a free slot, so no permit waits in a worker, and a rate is charged at the start. The store and
//! the queues take turns for the slots: other requests are held back while a task of the store needs the next one, and the
//! broker gets a moment to fill the slot of a long task from the store.

mod demand;
mod holders;
mod offers;
mod turns;

use std::collections::BTreeSet;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use celeriac_limits::{Source, Verdict};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, sleep_until, timeout};

use self::demand::Demand;
use self::holders::Holders;
use self::offers::{Offers, Pending};
use self::turns::Turns;
use super::dispatcher::{Dispatcher, usual_count};
use super::receive::Receiver;
use crate::acks::AckHandle;
use crate::base::backoff::Backoff;
use crate::base::wall;
use crate::dispatch::{Input, Machine, State};
use crate::execute::Dismissal;
use crate::limits::{NoOffer, offer};
use crate::request::Request;
use crate::shared::Consumer;
use crate::shared::limiter::{Answer, Limiter, Round};

/// After this time without an answer, the store counts as unavailable.
const SLOW: Duration = Duration::from_millis(500);
/// A duplicate whose outcome could not be stored comes again, and then waits so long.
const DROP_AGAIN: Duration = Duration::from_secs(3);
/// The time between two rounds that only state limits which the store has not accepted.
const REPEAT: Duration = Duration::from_secs(1);
/// The broker's moment is this part of the task's time, within these bounds. Shorter tasks are prefetched anyway.
const MOMENT: (u32, Duration, Duration) = (20, Duration::from_millis(1), Duration::from_millis(250));
/// The longest pause after rounds in which other workers were faster.
const MAX_PAUSE: Duration = Duration::from_millis(256);
/// The most tasks that one round takes.
const MAX_ROOM: usize = 256;
/// How long the last offers may take when the worker stops consuming.
const PATIENCE: Duration = Duration::from_secs(2);

/// The admission of limited tasks, for one connection to the broker.
pub(super) struct Admission {
    consumer: Arc<Consumer>,
    limiter: Arc<Limiter>,
    offers: Offers,
    holders: Holders,
    turns: Turns,
    /// How many clients the store had last.
    clients: Option<u32>,
    flight: Option<Flight>,
    /// No round begins before these times for a task that is due, for offers, and for different limits.
    takes_at: Instant,
    offers_at: Instant,
    declares_at: Instant,
    /// It doubles with each round that gets no task.
    pause: Duration,
    /// The pause after the next round whose offers the store does not take.
    refusals: Backoff,
    wake_at: Option<Instant>,
    /// Whether the store has a task for the next slot.
    is_due: bool,
    is_ending: bool,
    unknown: BTreeSet<Source>,
}

/// A round whose answer is open.
struct Flight {
    answer: oneshot::Receiver<Answer>,
    since: Instant,
    offered: usize,
    /// Whether it has a slot for a task that was due.
    expects_task: bool,
}

fn refusals() -> Backoff {
    Backoff::new(Duration::from_millis(250), Duration::from_secs(8))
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

    /// Takes a limited request that is due.
    pub(super) async fn offer(
        &mut self,
        request: Box<Request>,
        publication: Option<String>,
        receiver: &mut Receiver,
    ) {
        self.wake_at = Some(Instant::now());
        match offer(&self.consumer, &request.info, publication).await {
            Ok(offer) => self.offers.push(Pending { request, offer, since: Instant::now() }),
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

    /// Acts on the answer to the last round, and begins the next one if that is due. Returns whether the machine may have news.
    pub(super) async fn advance(&mut self, dispatcher: &mut Dispatcher) -> bool {
        let (was_due, is_active) = (self.is_due, self.flight.is_some() || !self.offers.is_empty());
        if let Some(mut flight) = self.flight.take() {
            match flight.answer.try_recv() {
                Ok(answer) => self.finish(&flight, answer, dispatcher).await,
                Err(TryRecvError::Empty) => self.flight = Some(flight),
                // They may be the cause, and must not keep the worker from taking tasks.
                Err(TryRecvError::Closed) if flight.offered > 0 => {
                    self.offers_at = Instant::now() + self.refusals.next()
                }
                Err(TryRecvError::Closed) => {}
            }
        }
        let (now, is_up) = (Instant::now(), self.limiter.is_usable());
        self.holders.advance(&self.consumer, now).into_iter().for_each(|pending| self.offers.push(pending));
        if self
            .limiter
            .view()
            .is_some_and(|view| self.clients.replace(view.clients).is_none_or(|before| before < view.clients))
        {
            dispatcher.handle(Input::Joined);
        }
        self.wake_at = None;
        if self.flight.is_none() && is_up {
            self.plan(&dispatcher.machine, now);
        }
        let slow_at = self.flight.as_ref().map(|flight| flight.since + SLOW);
        let is_away = !is_up || slow_at.is_some_and(|at| at <= now);
        self.is_due &= !is_away;
        dispatcher.machine.handle(Input::StoreIsDue(self.is_due));
        if is_away || now < self.offers_at {
            self.offers.exempt_up_to(self.consumer.settings.eta_task_limit, &mut dispatcher.machine);
        }
        let times = [self.wake_at, slow_at, Some(self.offers_at), self.holders.wake_at()];
        self.wake_at = times.into_iter().flatten().filter(|at| *at > now).min();
        is_active || was_due != self.is_due
    }

    async fn finish(&mut self, flight: &Flight, answer: Answer, dispatcher: &mut Dispatcher) {
        if answer.verdicts.len() < flight.offered {
            tracing::error!("The store of limits is full, so new limited tasks stay with the broker");
            self.offers_at = Instant::now() + self.refusals.next();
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
        for (delivery, permit, waited) in answer.taken.into_iter().filter(|_| !self.is_ending) {
            let id = permit.id().to_owned();
            if let Some(info) = dispatcher.receive(delivery, AckHandle::of(permit), None).await {
                info.progress.set_arrived(wall::now() - waited);
                self.limiter.permits.bind(&id, &info);
                self.turns.note_start(&info.origin.queue, &info.task.name);
            }
        }
        if has_had_turn {
            dispatcher.handle(Input::StoreHadTurn);
        }
    }

    async fn follow(&mut self, verdict: Verdict, mut pending: Pending, dispatcher: &mut Dispatcher) {
        let (Verdict::Duplicate(holder) | Verdict::Running(holder) | Verdict::Doubtful(holder)) = &verdict
        else {
            return pending.request.ack_for_copy();
        };
        if self.consumer.revokes.contains(holder) && pending.offer.overrides.as_ref() != Some(holder) {
            pending.offer.overrides = Some(holder.clone());
            return self.offers.push(pending);
        }
        let has_paused = !pending.offer.is_redelivered || pending.since.elapsed() > DROP_AGAIN;
        if has_paused && let Verdict::Duplicate(holder) = verdict {
            return dispatcher.receiver.dismiss(pending.request, Dismissal::Duplicate(holder)).await;
        }
        if self.holders.count() < self.consumer.settings.eta_task_limit {
            dispatcher.machine.shift(&mut pending.request, State::Unstored);
        }
        match verdict {
            Verdict::Running(holder) => self.holders.ask(holder, pending),
            _ => self.holders.pause(pending, Instant::now()),
        }
    }

    fn plan(&mut self, machine: &Machine<Box<Request>>, now: Instant) {
        let Some(view) = self.limiter.view() else { return };
        let offers = if now >= self.offers_at { self.offers.next_round() } else { Vec::new() };
        self.turns.update(&view.backlogs, machine.is_stuck(), now);
        let Demand { wants, rests, due, disagrees } = Demand::of(
            (&self.consumer, machine, &self.turns),
            (&view.backlogs, view.at),
            &offers,
            &mut self.unknown,
        );
        self.limiter.set_rests(rests);
        if wants.is_empty() {
            self.is_due = false;
            return;
        }
        let last_end = self.limiter.permits.last_end().filter(|_| machine.owes_queues());
        let moment =
            last_end.map(|(at, held)| (at, held / MOMENT.0)).filter(|(_, moment)| *moment >= MOMENT.1);
        let moment_end = moment.map(|(at, moment)| at + moment.min(MOMENT.2)).filter(|end| *end > now);
        let free = self.free_slots(machine);
        let room = free.saturating_sub(usize::from(moment_end.is_some())).min(MAX_ROOM);
        let due = due.map(|due| due.max(self.takes_at));
        let is_due = due.is_some_and(|due| due <= now);
        // The store frees the permit in the same step in which it gives it to the next task.
        let may_follow = self.limiter.permits.has_changes() && wants.iter().any(|want| want.count > 0);
        self.is_due = is_due && moment_end.is_none();
        if !offers.is_empty() || room > 0 && (is_due || may_follow) || disagrees && now >= self.declares_at {
            let (offered, expects_task) = (offers.len(), is_due && room > 0);
            let answer = self.limiter.ask(Round { offers, wants, room });
            self.flight = Some(Flight { answer, since: now, offered, expects_task });
            self.declares_at = now + REPEAT;
        } else {
            let times = [due, moment_end];
            self.wake_at = times.into_iter().flatten().filter(|at| *at > now).min();
        }
    }

    fn free_slots(&self, machine: &Machine<Box<Request>>) -> usize {
        let slots = if self.is_ending { 0 } else { self.consumer.pool.max_concurrency() };
        // A task with a strategy of its own, or one that is discarded, may have a permit and no slot.
        let most = NonZero::new(usual_count(&self.consumer))
            .map_or(usize::MAX, |count| slots.max(count.get().into()));
        machine.free_for_store().min(slots).min(most.saturating_sub(self.limiter.permits.in_use()))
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
        let _ = timeout(PATIENCE, storing).await;
        self.give_back(&mut dispatcher.machine);
    }

    /// Returns the requests to their queues.
    pub(super) fn give_back(&mut self, machine: &mut Machine<Box<Request>>) {
        self.flight = None;
        self.limiter.forget_retries();
        self.holders.take_all().for_each(|pending| self.offers.push(pending));
        while self.offers.pop(machine).is_some() {}
    }
}
