//! Talks to the store of limits: renews the lease, reports permits, and sends the rounds of the delivery loop.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Address, Delivery, Envelope};
use celeriac_limits::{Client, Exchange, HoldState, Reply, Taken};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::limiter::{Answer, Limiter, Round, View};
use super::others;
use super::permits::{Permit, Rejected};
use crate::acks::Receipt;
use crate::base::backoff::Backoff;
use crate::base::lock::lock;
use crate::request::condemn;
use crate::worker::consumer::Consumer;

/// The longest time between two exchanges. It is below `celeriac_limits::MAX_STEP`.
const PULSE: Duration = Duration::from_secs(2);
/// The same while the store has, or lately had, tasks of the worker's queues: another worker may leave one to it.
const QUICK_PULSE: Duration = Duration::from_millis(250);
const LATELY: Duration = Duration::from_secs(10);
/// How long the end of a permit waits for a round to go with.
const LINGER: Duration = Duration::from_millis(2);
/// After a failure, other workers get this time to restore their permits: the store may have lost its last changes.
const CALM: Duration = Duration::from_secs(1);
/// The time between two log lines about failures.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// How long the store may take at the end of the worker.
const PATIENCE: Duration = Duration::from_secs(3);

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
        rejecting: JoinSet::new(),
    };
    let mut keeping = pin!(keeper.run(&ended));
    let outcome = tokio::select! {
        biased;
        outcome = life => outcome,
        _ = &mut keeping => unreachable!("it ends only when it is told to"),
        never = others::warn(consumer, limiter) => match never {},
    };
    ended.notify_one();
    if timeout(PATIENCE, keeping).await != Ok(true) {
        tracing::warn!(
            "The store of limits is not responding: the permits of this worker end with its lease"
        );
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
    takes_at: Instant,
    rejecting: JoinSet<()>,
}

impl Keeper<'_> {
    /// Returns whether the store has learned of the worker's end.
    async fn run(mut self, ended: &Notify) -> bool {
        let (limiter, mut quick_until) = (self.limiter, Instant::now());
        let pauses = || Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
        let mut backoff = pauses();
        loop {
            let pause = if self.exchange(false).await {
                if limiter.view().is_some_and(|view| !view.backlogs.is_empty()) {
                    quick_until = Instant::now() + LATELY;
                }
                backoff = pauses();
                None
            } else {
                Some(backoff.next())
            };
            let pulse = Instant::now() + if Instant::now() < quick_until { QUICK_PULSE } else { PULSE };
            tokio::select! {
                biased;
                () = ended.notified() => break,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                () = self.wait_for_work(), if pause.is_none() => {}
                () = sleep_until(pulse) => {}
            }
        }
        self.reject();
        let _ = timeout(PATIENCE / 2, async { while self.rejecting.join_next().await.is_some() {} }).await;
        self.exchange(true).await
    }

    async fn wait_for_work(&mut self) {
        let Limiter { permits, outbox, asked, .. } = self.limiter;
        let has_round = || lock(outbox).round.is_some();
        let round = async || {
            while !has_round() {
                asked.notified().await;
            }
        };
        loop {
            self.reject();
            if has_round() || permits.has_changes() || !lock(outbox).retries.is_empty() {
                return drop(timeout(LINGER, round()).await);
            }
            tokio::select! {
                () = asked.notified() => {}
                () = permits.changed.notified() => {}
            }
        }
    }

    /// Returns whether the store has answered.
    async fn exchange(&mut self, leaves: bool) -> bool {
        let (limiter, now) = (self.limiter, Instant::now());
        let outbox = std::mem::take(&mut *lock(&limiter.outbox));
        let (round, answer) = outbox.round.filter(|(_, answer)| !answer.is_closed()).unzip();
        let Round { offers, wants, room } = round.unwrap_or_default();
        let (was_away, room) = (limiter.permits.is_store_away(), if now < self.takes_at { 0 } else { room });
        let is_complete = leaves || self.completed.is_none_or(|at| now >= at + PULSE);
        let (holds, retries) = (limiter.permits.report(is_complete), outbox.retries.clone());
        let ended: Vec<_> =
            holds.iter().filter(|hold| hold.state.is_final()).map(|hold| hold.permit.clone()).collect();
        let request =
            Exchange { holds, is_complete, retries, wants, offers, room, leaves, ..Exchange::default() };
        match self.client.exchange(request).await {
            Ok(Reply { lost, verdicts, taken, mut backlogs }) => {
                if was_away {
                    tracing::info!("Connected to the store of limits again");
                    self.takes_at = Instant::now() + CALM;
                }
                self.completed = self.completed.filter(|_| !is_complete).or(Some(now));
                limiter.permits.confirm(&ended, &lost);
                let queues = self.consumer.queues.lock();
                backlogs.retain(|backlog| queues.iter().any(|queue| queue.name() == backlog.source.queue));
                drop(queues);
                *lock(&limiter.view) = Some(Arc::new(View { at: Instant::now(), backlogs }));
                let taken = taken.into_iter().filter_map(|taken| self.accept(taken)).collect();
                // Without a delivery loop, the permits are dropped and their messages return.
                drop(answer.map(|answer| answer.send(Answer { verdicts, taken })));
            }
            Err(error) => {
                let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + LOG_PAUSE);
                // The first may only find that an idle connection is closed.
                if is_recent(self.failed.replace(now)) && !is_recent(self.logged) {
                    tracing::error!("Cannot use the store of limits, so limited tasks wait: {error}");
                    self.logged = Some(now);
                }
                self.completed = None;
                limiter.permits.doubt();
                lock(&limiter.outbox).retries.splice(..0, outbox.retries);
                drop(answer);
            }
        }
        limiter.permits.news.notify_one();
        !limiter.permits.is_store_away()
    }

    fn accept(&self, taken: Taken) -> Option<(Delivery, Permit)> {
        let (permits, queue) = (&self.limiter.permits, Arc::<str>::from(taken.source.queue));
        let has_dead_letters = self.consumer.broker.transport.capabilities().dead_letters;
        let kept = has_dead_letters.then(|| (queue.clone(), taken.message.clone()));
        match Envelope::decode(taken.message) {
            Ok(Envelope { message, exchange, routing_key, redelivered, .. }) => {
                let redelivered = redelivered || taken.is_redelivered;
                let delivery = Delivery { tag: 0, redelivered, exchange, routing_key, queue, message };
                Some((delivery, permits.add(taken.hold, kept)))
            }
            Err(error) => {
                tracing::error!(
                    "Deleted an invalid message of {} from the store of limits: {error}",
                    taken.source.task
                );
                permits.add(taken.hold, None).ack();
                None
            }
        }
    }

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
    while let Err(error) =
        consumer.producer.publisher().publish(&Address::queue(&*rejected.queue), message.clone()).await
    {
        tracing::error!("Cannot dead-letter a task of {}: {error}", rejected.queue);
        if !error.is_recoverable() {
            return;
        }
        sleep(PULSE).await;
    }
}
