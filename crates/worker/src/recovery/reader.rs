//! Reads the log as its judge, and gives that role up when no entries are left.
//!
//! The judge is the recovery log's exclusive consumer. It acknowledges the *record* of a running task only when it is
//! done with it, so the broker hands all open ones to the next judge. [`Judge`] makes the decisions, and only when a
//! *tick* has come back: an entry that the judge writes to itself, to know that it has read all earlier ones.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{
    Connection, Delivery, Error, Event, Inbox, Prefetch, Session, Settlement, Subscription,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use super::judge::{Decision, Evidence, Judge, RecordId};
use super::other_runs::Searches;
use super::{lag, unrecorded, verdict};
use crate::base::shutdown::Shutdown;
use crate::base::{offload, wall};
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::{Entry, Record};

/// How often the judge looks at the time.
const STEP: Duration = Duration::from_millis(200);
/// How long the judge waits for a tick before it sends another, and stays after the last entry.
const TICK_TIMEOUT: Duration = Duration::from_secs(5);
const LINGER: Duration = Duration::from_secs(10);

/// Judges until the log is empty. Returns false if another worker is the judge.
pub(super) async fn take_turn(
    consumer: &Arc<Consumer>,
    log: &Arc<RecoveryLog>,
    connection: &Arc<dyn Connection>,
) -> Result<bool, Error> {
    let (session, inbox) = connection.open_session(Prefetch::Unlimited).await?;
    let subscription = Subscription { exclusive: true, ..Subscription::new(&log.settings.queue) };
    let outcome = match session.subscribe(&subscription).await {
        Ok(()) => {
            let turn = Turn {
                consumer,
                log,
                connection,
                session: &*session,
                judge: Judge::default(),
                tick: None,
                heard: Instant::now(),
                complaints: 0,
                verdicts: JoinSet::new(),
                sending: JoinSet::new(),
                searches: Searches::default(),
                pieces: HashMap::new(),
            };
            turn.run(inbox).await.map(|()| true)
        }
        Err(Error::AccessRefused { reason, .. }) if reason.contains("exclusive use") => Ok(false),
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
    /// The id of the tick that is on its way, and when it was sent.
    tick: Option<(String, Instant)>,
    /// When the last entry was read.
    heard: Instant,
    /// The number of ignored entries, of which ever fewer are logged.
    complaints: u64,
    /// The running verdicts. Each returns its record, and false if it has to be tried again.
    verdicts: JoinSet<(RecordId, bool)>,
    /// The writes of ticks and of answers to workers. A tick that fails for the moment returns its id and the error.
    sending: JoinSet<Option<(String, Error)>>,
    /// The search for other calls with the ids of lost tasks, which several verdicts share.
    searches: Searches,
    /// By delivery tag: how many pieces of an [`Entry::Starts`] the judge still needs. The last one acknowledges it.
    pieces: HashMap<u64, usize>,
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
                    // Workers wait to learn whether a redelivered task runs elsewhere, and answers need a tick.
                    if self.judge.has_questions() {
                        self.send_tick();
                    }
                }
                Some(Ok((id, is_done))) = self.verdicts.join_next() => {
                    self.judge.judged(&id, is_done, Instant::now());
                    // Few verdicts run at once. The next ones need a tick before their shared search is too old.
                    if self.verdicts.is_empty() {
                        self.send_tick();
                    }
                }
                _ = steps.tick() => {
                    self.judge.expire(Instant::now(), wall::now() as u64);
                    self.forget_refused_tick();
                    self.send_tick();
                }
            }
            self.settle().await?;
        }
        // The running verdicts finish first, or the next judge would call their errbacks again.
        while let Some(Ok((id, is_done))) = self.verdicts.join_next().await {
            self.judge.judged(&id, is_done, Instant::now());
        }
        self.settle().await
    }

    async fn read(&mut self, Delivery { tag, message, .. }: Delivery) {
        let entry = self.log.read(&message).await;
        self.heard = Instant::now();
        match entry {
            Ok(Entry::Record(record)) => return self.record(tag, *record),
            Ok(Entry::Starts { worker, heartbeat, records, redelivered }) => {
                // These early calls run again on `worker`, so other workers' records of them need no verdict.
                self.judge.redelivered(&worker, &redelivered);
                // The heartbeat and each record are pieces. One more stands for the entry itself, and is settled below.
                self.pieces.insert(tag, 1 + usize::from(heartbeat.is_some()) + records.len());
                heartbeat.into_iter().for_each(|heartbeat| self.judge.heartbeat(tag, heartbeat, self.heard));
                records.into_iter().for_each(|record| self.record(tag, record));
            }
            Ok(Entry::Heartbeat(heartbeat)) => return self.judge.heartbeat(tag, heartbeat, self.heard),
            Ok(Entry::Tick(id)) if self.tick.as_ref().is_some_and(|(own, _)| *own == id) => {
                self.tick = None;
                self.judge.ticked(self.heard).into_iter().for_each(|decision| self.carry_out(decision));
            }
            // An outdated tick is of no use, and answers and cases belong in other queues.
            Ok(Entry::Tick(_) | Entry::Answer { .. } | Entry::Case(_)) => {}
            Err(error) => self.complain(&error),
        }
        self.judge.settled.push(tag);
    }

    fn record(&mut self, tag: u64, record: Record) {
        if !self.judge.record(tag, record, self.heard) {
            self.complain("there are too many records");
        }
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

    /// A tick that the broker has refused never comes back, so the next one need not wait for its timeout.
    fn forget_refused_tick(&mut self) {
        while let Some(sent) = self.sending.try_join_next() {
            let Ok(Some((refused, error))) = sent else { continue };
            self.tick.take_if(|(id, _)| *id == refused);
            if matches!(error, Error::NotAccepted(_)) {
                self.judge.tick_refused(); // the broker may have refused a worker's heartbeat too
            }
        }
    }

    fn carry_out(&mut self, decision: Decision) {
        let (consumer, log) = (self.consumer.clone(), self.log.clone());
        match decision {
            Decision::Fail { id, hostname, task, evidence, may_postpone } => {
                let (connection, worker) = (self.connection.clone(), id.0.clone());
                let search = self.searches.of(&consumer, &log, &task, self.judge.lost_tasks());
                self.verdicts.spawn(async move {
                    // A worker that could not write to the log has left a sign of that: a queue (`lag.rs`) or a file
                    // (`unrecorded.rs`). Its task may then have ended without a record.
                    let Ok(is_behind) = lag::is_shown(&*connection, &worker).await else {
                        return (id, false);
                    };
                    let is_incomplete =
                        is_behind || offload::blocking(move || unrecorded::exists(&worker)).await;
                    let case = (hostname, task, if is_incomplete { Evidence::Incomplete } else { evidence });
                    (id, verdict::pass(&consumer, &log, &*connection, case, &search, may_postpone).await)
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

    /// Acknowledges the entries whose tags the judge has put into `settled`, one tag for each finished piece.
    async fn settle(&mut self) -> Result<(), Error> {
        let is_last_piece = |tag: &u64| {
            let left = self.pieces.remove(tag).map_or(0, |pieces| pieces - 1);
            self.pieces.extend((left > 0).then_some((*tag, left)));
            left == 0
        };
        let settlements: Vec<_> =
            self.judge.settled.drain(..).filter(is_last_piece).map(Settlement::Ack).collect();
        if settlements.is_empty() { Ok(()) } else { self.session.settle(&settlements).await }
    }
}
