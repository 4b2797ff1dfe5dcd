//! Takes the role of the judge when the log has entries that nobody reads, and gives it up when there are none.
//!
//! The judge is the log's exclusive consumer, and acknowledges a record only when it is done with it. So the broker hands
//! all that is open to the next judge.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{
    Connection, Delivery, Error, Event, Inbox, Prefetch, Session, Settlement, Subscription,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use uuid::Uuid;

use super::judge::{Decision, Evidence, Judge, RecordId};
use super::{lag, unrecorded, verdict};
use crate::base::backoff::random;
use crate::base::lock::lock;
use crate::base::shutdown::Shutdown;
use crate::base::{offload, wall};
use crate::shared::Consumer;
use crate::shared::recovery_log::entry::Entry;
use crate::shared::recovery_log::{ALERT, RecoveryLog};

/// The longest pause between two looks at the log without gossip, and the longest one during an alert.
const IDLE_PAUSE: Duration = Duration::from_secs(60);
const ALERT_PAUSE: Duration = Duration::from_secs(2);
/// How often the judge looks at the time.
const STEP: Duration = Duration::from_millis(200);
/// How long the judge waits for a tick before it sends another, and stays after the last entry.
const TICK_TIMEOUT: Duration = Duration::from_secs(5);
const LINGER: Duration = Duration::from_secs(10);

/// Looks at the log from time to time, and whenever its judge may have gone. Never returns.
pub(crate) async fn judge_when_needed(consumer: &Arc<Consumer>, log: &Arc<RecoveryLog>) -> Infallible {
    // Gossip says when to look, so the timer may be slower.
    let idle = log.settings.lost_after.unwrap_or(IDLE_PAUSE).min(IDLE_PAUSE)
        * if consumer.settings.gossip { 3 } else { 1 };
    let mut declared = None;
    while log.broker.current().is_err() {
        sleep(STEP).await;
    }
    *lock(&log.alert_until) = Instant::now() + ALERT;
    while consumer.shutdown.current() == Shutdown::No {
        let outcome = if log.is_denied() { Ok(()) } else { look(consumer, log, &mut declared).await };
        let is_lost =
            outcome.inspect_err(|error| log.notice(error)).is_err_and(|error| error.is_recoverable());
        // A thousand workers get the same alert, and the first one is enough.
        let spread = ALERT_PAUSE.min(idle).mul_f64(0.5 + random() / 2.0);
        let is_alert = is_lost || Instant::now() < *lock(&log.alert_until);
        let pause = async {
            if !is_alert {
                let _ = tokio::time::timeout(idle, log.alerted.notified()).await;
            }
            sleep(spread).await;
        };
        tokio::select! {
            () = pause => {}
            () = log.wanted.notified() => {}
        }
    }
    std::future::pending().await
}

/// Judges if entries wait. `declared` is the connection that has declared the log.
async fn look(
    consumer: &Arc<Consumer>,
    log: &Arc<RecoveryLog>,
    declared: &mut Option<u64>,
) -> Result<(), Error> {
    let (number, connection) = (log.broker.reconnects(), log.broker.current()?);
    if log.must_declare() && *declared != Some(number) {
        connection.declare(&log.topology(&log.settings.queue)).await?;
        *declared = Some(number);
    }
    match connection.queue_len(&log.settings.queue).await {
        Ok(0) => Ok(()),
        Ok(_) => {
            let _judging = log.judging.read().await;
            // The usual connection would keep the records for a minute or more when the judge is frozen or cut off.
            let connection = log.broker.transport.connect_for_ledgers().await?;
            let outcome = take_turn(consumer, log, &connection).await;
            connection.close().await;
            outcome
        }
        Err(Error::NotFound(_)) => {
            *declared = None;
            Ok(())
        }
        Err(error) => Err(error),
    }
}

async fn take_turn(
    consumer: &Arc<Consumer>,
    log: &Arc<RecoveryLog>,
    connection: &Arc<dyn Connection>,
) -> Result<(), Error> {
    let (session, inbox) = connection.open_session(Prefetch::Unlimited).await?;
    let subscription = Subscription { exclusive: true, ..Subscription::new(&log.settings.queue) };
    let outcome = match session.subscribe(&subscription).await {
        Ok(()) => {
            let (judge, verdicts, sending) = (Judge::default(), JoinSet::new(), JoinSet::new());
            let (tick, heard, complaints) = (None, Instant::now(), 0);
            Turn {
                consumer,
                log,
                connection,
                session: &*session,
                judge,
                tick,
                heard,
                complaints,
                verdicts,
                sending,
            }
            .run(inbox)
            .await
        }
        Err(Error::AccessRefused { reason, .. }) if reason.contains("exclusive use") => Ok(()),
        Err(error) => Err(error),
    };
    session.close().await;
    outcome
}

/// This worker's time as the judge.
struct Turn<'a> {
    consumer: &'a Arc<Consumer>,
    log: &'a Arc<RecoveryLog>,
    connection: &'a Arc<dyn Connection>,
    session: &'a dyn Session,
    judge: Judge,
    /// The tick that is on its way.
    tick: Option<(String, Instant)>,
    heard: Instant,
    complaints: u64,
    verdicts: JoinSet<(RecordId, bool)>,
    /// Ticks and answers. Each returns its id and its error if it is a tick that the broker cannot take at the moment.
    sending: JoinSet<Option<(String, Error)>>,
}

impl Turn<'_> {
    async fn run(mut self, mut inbox: Inbox) -> Result<(), Error> {
        let (mut steps, mut events) = (interval(STEP), Vec::new());
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.judge.is_empty() || self.heard.elapsed() < LINGER {
            tokio::select! {
                () = self.consumer.shutdown.reached(Shutdown::Warm) => break,
                count = inbox.recv_many(&mut events, 256) => {
                    if count == 0 {
                        return Err(Error::Lost("the session ended".to_owned()));
                    }
                    for event in events.drain(..) {
                        match event {
                            Event::Delivery(delivery) => self.read(delivery).await,
                            Event::Cancelled { .. } => return Ok(()),
                            Event::Lost(error) => return Err(error),
                        }
                    }
                    if self.judge.has_questions() {
                        self.send_tick();
                    }
                }
                Some(Ok((id, is_done))) = self.verdicts.join_next() => self.judge.judged(&id, is_done, Instant::now()),
                _ = steps.tick() => {
                    self.judge.expire(Instant::now(), wall::now() as u64);
                    self.forget_refused_tick();
                    self.send_tick();
                }
            }
            self.settle().await?;
        }
        // The next judge would call their errbacks again.
        while let Some(Ok((id, is_done))) = self.verdicts.join_next().await {
            self.judge.judged(&id, is_done, Instant::now());
        }
        self.settle().await
    }

    async fn read(&mut self, Delivery { tag, message, .. }: Delivery) {
        let entry = self.log.read(&message).await;
        self.heard = Instant::now();
        match entry {
            Ok(Entry::Record(record)) => {
                if !self.judge.record(tag, *record, self.heard) {
                    self.complain("there are too many records");
                }
                return;
            }
            Ok(Entry::Heartbeat(heartbeat)) => return self.judge.heartbeat(tag, heartbeat, self.heard),
            Ok(Entry::Tick(id)) if self.tick.as_ref().is_some_and(|(own, _)| *own == id) => {
                self.tick = None;
                self.judge.ticked(self.heard).into_iter().for_each(|decision| self.carry_out(decision));
            }
            Ok(Entry::Tick(_) | Entry::Answer { .. } | Entry::Case(_)) => {}
            Err(error) => self.complain(&error),
        }
        self.judge.settled.push(tag);
    }

    fn complain(&mut self, reason: &str) {
        self.complaints += 1;
        if self.complaints.is_power_of_two() {
            tracing::error!("Ignoring a message in {}: {reason}", self.log.settings.queue);
        }
    }

    fn send_tick(&mut self) {
        let is_on_its_way = self.tick.as_ref().is_some_and(|(_, sent)| sent.elapsed() < TICK_TIMEOUT);
        if !is_on_its_way && self.judge.prepare_tick(Instant::now(), |record| self.log.is_gone(record)) {
            let (log, id) = (self.log.clone(), Uuid::new_v4().to_string());
            self.tick = Some((id.clone(), Instant::now()));
            self.sending.spawn(async move {
                let written = log.write(&Entry::Tick(id.clone())).await;
                written.err().filter(Error::is_recoverable).map(|error| (id, error))
            });
        }
    }

    /// It will not come back, and questions would wait for its timeout.
    fn forget_refused_tick(&mut self) {
        while let Some(sent) = self.sending.try_join_next() {
            let Ok(Some((refused, error))) = sent else { continue };
            self.tick.take_if(|(id, _)| *id == refused);
            if matches!(error, Error::NotAccepted(_)) {
                self.judge.tick_refused();
            }
        }
    }

    fn carry_out(&mut self, decision: Decision) {
        let (consumer, log) = (self.consumer.clone(), self.log.clone());
        match decision {
            Decision::Fail { id, hostname, task, evidence, may_postpone } => {
                let (connection, worker) = (self.connection.clone(), id.0.clone());
                self.verdicts.spawn(async move {
                    let Ok(is_behind) = lag::is_shown(&*connection, &worker).await else {
                        return (id, false);
                    };
                    let is_incomplete =
                        is_behind || offload::blocking(move || unrecorded::exists(&worker)).await;
                    let case = (hostname, task, if is_incomplete { Evidence::Incomplete } else { evidence });
                    (id, verdict::pass(&consumer, &log, &*connection, case, may_postpone).await)
                });
            }
            Decision::Answer { queue, serial, answer } => {
                self.sending.spawn(async move {
                    log.reply(&queue, &Entry::Answer { serial, answer }).await;
                    None
                });
            }
        }
    }

    async fn settle(&mut self) -> Result<(), Error> {
        let settlements: Vec<_> = self.judge.settled.drain(..).map(Settlement::Ack).collect();
        if settlements.is_empty() { Ok(()) } else { self.session.settle(&settlements).await }
    }
}
