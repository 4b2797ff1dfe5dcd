//! Talks to the limit store for the worker's whole life, one *exchange* (a request and its reply) at a time.
//!
//! Each exchange renews the lease and reports the permits that have changed. It also carries the delivery loop's
//! *round*, if there is one: the messages that the loop offers for storing, and its free slots. A *source* is a queue
//! with the name of a task, and its *backlog* counts its tasks in the store. The *view* is the last reply, as others
//! read it.
//!
//! | the next exchange comes | when |
//! |---|---|
//! | at once | there is a round, or a task waits for the store |
//! | after [`LINGER`] | a permit has changed |
//! | after [`PULSE`] or [`QUICK_PULSE`] | nothing happens |
//! | after a backoff | the last one has failed |

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use celeriac_broker::backoff::{Backoff, random};
use celeriac_broker::lock::lock;
use celeriac_broker::revocation::REVOKED_HEADER;
use celeriac_broker::{Delivery, Envelope};
use celeriac_limits::{Client, Exchange, HoldState, Reply, Source, Taken};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::reruns::return_to_queue;
use super::{brokers, others, reruns};
use crate::acks::Receipt;
use crate::request::condemn;
use crate::shared::Consumer;
use crate::shared::limiter::permits::{Permit, Rejected};
use crate::shared::limiter::{Answer, Limiter, Round, View};

/// The longest time between two exchanges. It is below `celeriac_limits::MAX_STEP`.
const PULSE: Duration = Duration::from_secs(2);
/// The same while the store has, or lately had, tasks of the worker's queues: another worker may leave one to it.
const QUICK_PULSE: Duration = Duration::from_millis(250);
const LATELY: Duration = Duration::from_secs(10);
/// How long the end of a permit waits, so that it can share an exchange with a round.
const LINGER: Duration = Duration::from_millis(2);
/// The longest wait of an early task for the exchange that acknowledges it. A kill in a longer wait would lose it.
const MAX_ACK_WAIT: Duration = Duration::from_millis(1);
/// After a failure, other workers get this time to restore their permits: the store may have lost its last changes.
const GRACE: Duration = Duration::from_secs(1);
/// The time between two log lines about failures.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// How long the store may take at the end of the worker.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the worker's life beside its exchanges with the store.
pub(crate) async fn keep_during<T>(consumer: &Arc<Consumer>, life: impl Future<Output = T>) -> T {
    let Some(limiter) = &consumer.limiter else { return life.await };
    let (client, ended) = (limiter.store.client(consumer.hostname()), Notify::new());
    let keeper = Keeper {
        consumer,
        limiter,
        client,
        completed: None,
        failed: None,
        logged: None,
        takes_at: Instant::now(),
        has_permits: false,
        rejecting: JoinSet::new(),
    };
    let mut keeping = pin!(keeper.run(&ended));
    let outcome = tokio::select! {
        biased;
        outcome = life => outcome,
        _ = &mut keeping => unreachable!("it ends only when it is told to"),
        never = brokers::identify(consumer, limiter) => never,
        never = reruns::watch(consumer, limiter) => never,
        never = others::warn(consumer, limiter) => never,
    };
    ended.notify_one();
    if timeout(END_TIMEOUT, keeping).await != Ok(true) {
        tracing::warn!("The limit store is not responding: the permits of this worker end with its lease");
    }
    outcome
}

struct Keeper<'a> {
    consumer: &'a Arc<Consumer>,
    limiter: &'a Limiter,
    client: Client,
    /// When the store last got the list of all permits, unless an exchange has failed since.
    completed: Option<Instant>,
    /// When an exchange has last failed, and when that was last logged.
    failed: Option<Instant>,
    logged: Option<Instant>,
    /// The worker takes no task before this time ([`GRACE`]).
    takes_at: Instant,
    /// Whether the last exchange has reported permits.
    has_permits: bool,
    /// Sends rejected messages to their queues.
    rejecting: JoinSet<()>,
}

impl Keeper<'_> {
    /// Returns whether the store has learned of the worker's end.
    async fn run(mut self, ended: &Notify) -> bool {
        let (limiter, mut quick_until) = (self.limiter, Instant::now());
        let mut backoff = Backoff::new(Duration::from_millis(50), PULSE);
        loop {
            let is_answered = self.exchange(/* leaves */ false).await;
            let mut pause = Duration::ZERO;
            if is_answered {
                if limiter.view().is_some_and(|view| !view.backlogs.is_empty()) {
                    quick_until = Instant::now() + LATELY;
                }
                backoff.reset();
            } else if self.has_permits {
                // The store may have lost these permits. They must be restored before others take tasks after `GRACE`.
                pause = backoff.pause().min(GRACE.mul_f64(0.25 + 0.25 * random()));
            } else {
                pause = backoff.pause();
            }
            let pulse = Instant::now() + if Instant::now() < quick_until { QUICK_PULSE } else { PULSE };
            tokio::select! {
                biased;
                () = ended.notified() => break,
                () = sleep(pause), if !is_answered => {}
                () = self.wait_for_work(), if is_answered => {}
                () = sleep_until(pulse) => {}
            }
        }
        self.reject();
        let _ = timeout(END_TIMEOUT / 2, async { while self.rejecting.join_next().await.is_some() {} }).await;
        self.exchange(/* leaves */ true).await
    }

    /// Returns when the next exchange is due, by the table's first two rows. `is_urgent` means that a task waits.
    async fn wait_for_work(&mut self) {
        let limiter @ Limiter { permits, outbox, asked, is_labelled, .. } = self.limiter;
        // The worker *registers* its broker's name in the store, once it has left a label on the broker (`brokers.rs`).
        let must_register = || is_labelled.load(Ordering::Relaxed) && !limiter.is_registered();
        let has_round = || must_register() || lock(outbox).round.is_some() || permits.is_urgent();
        let news = async || {
            tokio::select! {
                () = asked.notified() => {}
                () = permits.changed.notified() => {}
            }
        };
        self.reject();
        while !has_round() && !permits.has_changes() && lock(outbox).retries.is_empty() {
            news().await;
            self.reject();
        }
        let round = async {
            while !has_round() {
                news().await;
            }
        };
        let _ = timeout(LINGER, round).await;
    }

    /// Returns whether the store has answered. `leaves` says that this is the worker's last exchange.
    async fn exchange(&mut self, leaves: bool) -> bool {
        let (limiter, now) = (self.limiter, Instant::now());
        // `retries` are the ids of unique tasks whose retries wait here and keep their keys locked. `term` rises when
        // the worker gives up all that it has reported.
        let (round, mut retries, term) = {
            let outbox = &mut *lock(&limiter.outbox);
            (outbox.round.take(), std::mem::take(&mut outbox.retries), outbox.term)
        };
        let (round, answer) = round.filter(|(_, answer)| !answer.is_closed()).unzip();
        let Round { offers, wants, room } = round.unwrap_or_default();
        let (was_away, room) = (limiter.permits.is_store_away(), if now < self.takes_at { 0 } else { room });
        // Other workers look for the label as soon as the store has the name, so the name is not sent earlier.
        let is_labelled = limiter.is_labelled.load(Ordering::Relaxed);
        // A complete exchange lists all permits, so that a store which has lost some gets them back.
        let is_complete =
            leaves || !limiter.is_registered() || self.completed.is_none_or(|at| now >= at + PULSE);
        // `holds` are the states of permits. Dropping `early_tasks` starts those that wait for their acknowledgement.
        let (holds, early_tasks) = limiter.permits.report(is_complete);
        // No worker holds a retry that waits in the broker, so its sender reports it. Elsewhere, its receiver does.
        let holds_countdowns = self.consumer.broker.transport.quirks().holds_countdowns;
        retries.extend(limiter.permits.take_long_retries().into_iter().filter(|_| holds_countdowns));
        self.has_permits = !holds.is_empty();
        let ended: Vec<_> =
            holds.iter().filter(|hold| hold.state.is_final()).map(|hold| hold.permit.clone()).collect();
        // Only a complete or an idle exchange lists the sources that this worker serves. `wants` asks for tasks.
        let is_pulse = is_complete || (wants.is_empty() && holds.is_empty());
        let (rests, serves) = if is_pulse { self.served() } else { Default::default() };
        let request = Exchange {
            brokers: if is_labelled { limiter.broker.names() } else { Vec::new() },
            serves,
            rests,
            retries: retries.clone(),
            term,
            holds,
            is_complete,
            wants,
            offers,
            room,
            leaves,
            ..Exchange::default()
        };
        let start = async {
            if !early_tasks.is_empty() {
                sleep(MAX_ACK_WAIT).await;
            }
            drop(early_tasks);
            std::future::pending().await
        };
        let reply = tokio::select! {
            biased;
            reply = self.client.exchange(request) => reply,
            never = start => never,
        };
        match reply {
            Ok(mut reply) => {
                if was_away {
                    tracing::info!("Connected to the limit store again");
                    self.takes_at = Instant::now() + GRACE;
                }
                self.completed = self.completed.filter(|_| !is_complete).or(Some(now));
                if holds_countdowns && !retries.is_empty() {
                    // The retries keep their locks, but this worker does not hold them: they wait in the broker.
                    limiter.forget_retries();
                }
                limiter.permits.confirm(now, &ended, &reply.lost); // `lost` permits went to other workers
                let verdicts = std::mem::take(&mut reply.verdicts); // the store's answers to the offers
                let taken = reply.taken.drain(..).filter_map(|taken| self.accept(taken)).collect();
                self.update_view(reply, is_complete, is_labelled);
                // Without a delivery loop, the permits are dropped and their messages return.
                drop(answer.map(|answer| answer.send(Answer { verdicts, taken })));
            }
            Err(error) => {
                let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + LOG_PAUSE);
                // A single failure is not logged, because it may only show that an idle connection was closed.
                if is_recent(self.failed.replace(now)) && !is_recent(self.logged) {
                    tracing::error!("Cannot use the limit store, so limited tasks wait: {error}");
                    self.logged = Some(now);
                }
                self.completed = None;
                limiter.permits.doubt(); // the store counts as away until it answers
                let outbox = &mut *lock(&limiter.outbox);
                outbox.retries.splice(..0, retries.into_iter().filter(|_| outbox.term == term));
                drop(answer);
            }
        }
        limiter.permits.news.notify_one();
        !limiter.permits.is_store_away()
    }

    /// The sources whose tasks the worker would take: first those that it holds back for a while (`rests`), then those
    /// for its next free slot.
    fn served(&self) -> (Vec<Source>, Vec<Source>) {
        let view = lock(&self.limiter.view).clone().filter(|_| self.consumer.lifecycle.state().consumes());
        let sources = view.iter().flat_map(|view| &view.backlogs).map(|backlog| &backlog.source);
        sources
            .filter(|source| self.consumer.tasks.get(&source.task).is_some())
            .cloned()
            .partition(|source| lock(&self.limiter.outbox).rests.contains(source))
    }

    /// Keeps what a reply says about this worker's queues and broker.
    fn update_view(&self, reply: Reply, is_complete: bool, is_registered: bool) {
        let Reply { mut backlogs, brokers, clients, lost_at, .. } = reply;
        let (limiter, before) = (self.limiter, lock(&self.limiter.view).clone());
        if before.as_ref().is_some_and(|view| lost_at > view.lost_at) {
            tracing::error!(
                "The limit store at {} has lost data. Tasks that waited there may never run, and others may run twice.",
                limiter.store.display_url()
            );
        }
        let queues = self.consumer.queues.lock();
        backlogs.retain(|backlog| queues.iter().any(|queue| queue.name() == backlog.source.queue));
        drop(queues);
        // The backlogs of other brokers are dropped. Their names go to `brokers.rs`, which `answered` wakes.
        let others = backlogs.extract_if(.., |backlog| !limiter.broker.has(backlog.broker.as_ref()));
        let strangers: Vec<_> = others.filter_map(|backlog| backlog.broker).collect();
        let has_news = is_complete || strangers.iter().any(|name| limiter.broker.is_unknown(name));
        let brokers = before.filter(|_| !is_complete).map_or(brokers, |view| view.brokers.clone());
        let view = View { at: Instant::now(), backlogs, clients, brokers, strangers, is_registered, lost_at };
        *lock(&limiter.view) = Some(Arc::new(view));
        if has_news {
            limiter.answered.notify_one();
        }
    }

    /// Turns a task from the store into a delivery, its permit, the seconds that it has waited, and its name.
    fn accept(&self, taken: Taken) -> Option<(Delivery, Permit, f64, String)> {
        let (permits, queue) = (&self.limiter.permits, Arc::<str>::from(taken.source.queue));
        let has_dead_letters = self.consumer.broker.transport.capabilities().dead_letters;
        // The permit keeps a copy of the message, so that `reject` can send it if the task is rejected.
        let kept = has_dead_letters.then(|| (queue.clone(), taken.message.clone()));
        match Envelope::decode(taken.message) {
            Ok(Envelope { mut message, exchange, routing_key, redelivered, .. }) => {
                if let Some(flag) = taken.revoked {
                    message.headers.insert(REVOKED_HEADER, flag);
                }
                let redelivered = redelivered || taken.is_redelivered;
                let delivery = Delivery { tag: 0, redelivered, exchange, routing_key, queue, message };
                let permit = permits.add(taken.hold, taken.origin, kept);
                Some((delivery, permit, taken.waited, taken.source.task))
            }
            Err(error) => {
                let task = taken.source.task;
                tracing::error!("Deleted an invalid message of {task} from the limit store: {error}");
                permits.add(taken.hold, None, None).ack();
                None
            }
        }
    }

    /// Starts to dead-letter the rejected messages from the store. Each keeps its permit until it is sent.
    fn reject(&mut self) {
        while self.rejecting.try_join_next().is_some() {}
        for rejected in self.limiter.permits.take_rejected() {
            let (consumer, permits) = (self.consumer.clone(), self.limiter.permits.clone());
            self.rejecting.spawn(async move {
                dead_letter(&consumer, &rejected).await;
                permits.set(&rejected.permit, HoldState::Ended);
            });
        }
    }
}

/// Sends a rejected message to its queue, marked so that the next worker rejects it there.
async fn dead_letter(consumer: &Consumer, rejected: &Rejected) {
    let Ok(Envelope { mut message, .. }) = Envelope::decode(rejected.message.clone()) else { return };
    condemn(&mut message.headers, "it was rejected after it had waited for its limits");
    return_to_queue(consumer, &rejected.queue, message).await;
}
