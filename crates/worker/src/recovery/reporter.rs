//! Keeps this worker's *records* up to date: the entries of the recovery log that say which tasks run here. A heartbeat
//! *closes* the records that it does not list. A task is *young* until it has run for [`YOUTH`].
//!
//! Each turn opens records for the tasks that are no longer young. Until the next turn, it writes whenever a task ends or a
//! heartbeat is due. It sleeps while the worker is idle. It uses the publishing connection, so it goes on while the worker
//! reconnects or drains. The log is *denied* for a while after a lasting error, such as a missing permission.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::backoff::Backoff;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::heartbeats::Heartbeats;
use super::lag::Lag;
use super::unrecorded;
use super::withdrawal::withdraw_records;
use super::young::{STEP, record_young};
use crate::base::shutdown::Shutdown;
use crate::base::{offload, wall};
use crate::request::{End, RequestInfo, Stage};
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::describe::call;
use crate::shared::recovery_log::entry::{State, pulse};
use crate::shared::recovery_log::records::{YOUTH, is_leftover};

/// The pause between two turns. Together with a task's youth it stays below a second.
const PAUSE: Duration = Duration::from_millis(200);
/// The first pause after a failure. The later ones stay below the silence after which others start a late task.
const RETRY: Duration = Duration::from_secs(1);
/// How many records wait for the broker at once.
const IN_FLIGHT: usize = 64;
/// The most late tasks that one entry reports as returned to their queues.
const MAX_RETURNED: usize = 4096;
/// How long a worker that ends tries to close its records.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports while the worker runs, and a last time after that.
pub(crate) async fn report_during<T>(
    consumer: &Consumer,
    log: &Arc<RecoveryLog>,
    life: impl Future<Output = T>,
) -> T {
    let heartbeats = &Arc::new(Heartbeats::new(log.clone(), consumer.shutdown.clone()));
    let mut reporter = Reporter {
        consumer,
        log,
        ended: consumer.requests.follow_ends(),
        reconnects: 0,
        heartbeats,
        has_logged_denial: false,
        returns: Vec::new(),
        are_returns_due: false,
        retries: Backoff::new(RETRY, RETRY.max(2 * pulse(log.settings.lost_after))),
    };
    let lag = Lag::default(); // shows the judge when this worker cannot write to the log
    let (mut life, mut showing) = (pin!(life), pin!(lag.show(log)));
    // Records early tasks right at their start, without waiting for a turn.
    let mut recording = pin!(record_young(consumer, log, heartbeats));
    let outcome = loop {
        tokio::select! {
            biased;
            outcome = &mut life => break outcome,
            () = reporter.turn(&lag) => {}
            never = &mut showing => never,
            never = &mut recording => never,
        }
    };
    consumer.requests.starts.close(); // `record_young` has ended, and collects no more
    let last = async {
        while !reporter.write().await {
            sleep(PAUSE).await;
        }
    };
    if timeout(LAST_TIMEOUT, last).await.is_err() {
        tracing::warn!(
            "The broker is not responding: other workers do not learn that the last tasks have ended"
        );
        if heartbeats.are_behind() {
            // The judge must not fail tasks that have ended. So the worker leaves it a file, and removes their records.
            unrecorded::leave(&log.worker);
            withdraw_records(log).await;
        }
    }
    outcome
}

struct Reporter<'a> {
    consumer: &'a Consumer,
    log: &'a Arc<RecoveryLog>,
    /// The requests that have ended with a record, or need one now.
    ended: mpsc::UnboundedReceiver<Arc<RequestInfo>>,
    /// The number of reconnects to the broker at the last write.
    reconnects: u64,
    heartbeats: &'a Heartbeats,
    /// The late calls that this worker has given back to their queues. The judge must not take that for a death.
    returns: Vec<String>,
    are_returns_due: bool,
    has_logged_denial: bool,
    retries: Backoff,
}

impl Reporter<'_> {
    async fn turn(&mut self, lag: &Lag) {
        self.open_records();
        // Opening records visits all requests, which takes long among a million that wait for their ETA. So the pause
        // grows by 2 µs for each. A measured duration would also count the time that a busy machine gives to other
        // programs.
        let next = Instant::now() + PAUSE.max(Duration::from_micros(2 * self.consumer.requests.len() as u64));
        loop {
            if !lag.measure(self.write()).await {
                let _ = timeout(self.retries.pause(), self.log.broker.reached(self.reconnects + 1)).await;
                return;
            }
            self.retries.reset();
            if Instant::now() >= next {
                return self.sleep_while_idle().await;
            }
            let next_pulse = self.heartbeats.next_pulse().filter(|_| !self.log.records().is_empty());
            let wake = next_pulse.map_or(next, |at| next.min(at));
            tokio::select! {
                Some(info) = self.next_urgent_end() => self.note_end(info),
                () = tokio::time::sleep_until(wake) => {}
            }
            if Instant::now() >= next && !self.is_idle() {
                return;
            }
        }
    }

    /// Whether no record is open, no task runs, and heartbeats have closed all ended records in the log.
    fn is_idle(&self) -> bool {
        let is_empty = self.log.records().is_empty();
        is_empty && self.consumer.pool.executor.load() == 0 && !self.heartbeats.are_behind()
    }

    async fn sleep_while_idle(&mut self) {
        if !self.is_idle() {
            return;
        }
        let log = self.log;
        tokio::select! {
            () = log.has_tasks.notified() => {}
            () = log.broker.reached(self.reconnects + 1) => {}
            Some(info) = self.ended.recv() => self.note_end(info),
            // A write without an answer may still arrive, and needs heartbeats that close it.
            () = sleep(pulse(log.settings.lost_after)), if log.may_have_stragglers() => {}
        }
    }

    /// The next end that needs a write, which is costly. A *leftover*, a late task that has succeeded, can wait for the
    /// next heartbeat. A young task's end waits one [`STEP`] for further ends, or for a start that closes its record.
    async fn next_urgent_end(&mut self) -> Option<Arc<RequestInfo>> {
        let mut young: Option<(Arc<RequestInfo>, Instant)> = None;
        loop {
            let info = match &young {
                None => self.ended.recv().await?,
                Some((first, due)) => match timeout_at(*due, self.ended.recv()).await {
                    Ok(info) => info?,
                    Err(_) => return Some(first.clone()),
                },
            };
            if info.is_first_return() || self.consumer.shutdown.current() != Shutdown::No {
                return Some(info);
            } else if has_ended_young(&info) {
                young.get_or_insert_with(|| (info, Instant::now() + STEP));
            } else if !is_leftover(&info) {
                return Some(info);
            }
        }
    }

    fn open_records(&self) {
        if self.consumer.pool.executor.load() == 0 {
            return;
        }
        let limit = wall::now() - YOUTH.as_secs_f64();
        for info in self.consumer.requests.at(Stage::Active) {
            let is_long = info.progress.started().is_some_and(|at| at <= limit);
            // A task is *spared* once it may have sent its retry. No verdict may fail it, so it needs no record.
            if is_long && !info.progress.is_recorded() && !info.progress.is_spared() {
                self.log.records().open(info, None);
            }
        }
    }

    /// Notes a late task whose first delivery went back to its queue, or opens a record for an end that other workers
    /// have to act on, which is any but `Orderly`.
    fn note_end(&mut self, info: Arc<RequestInfo>) {
        if info.is_first_return() && self.returns.len() < MAX_RETURNED {
            self.returns.push(call(&info));
            self.are_returns_due = true;
        } else if !info.progress.is_recorded() && info.progress.end() != Some(End::Orderly) {
            self.log.records().open(info, None);
        }
    }

    /// Returns whether the log is up to date, or cannot be used at all.
    async fn write(&mut self) -> bool {
        while let Ok(info) = self.ended.try_recv() {
            self.note_end(info);
        }
        let log = self.log;
        if std::mem::replace(&mut self.reconnects, log.broker.reconnects()) != self.reconnects {
            // The broker may have restarted and lost entries, so everything is written again.
            log.records().doubt(); // marks all as unwritten
            self.heartbeats.forget_mark(); // the token by which the judge notices a broker's restart
            self.are_returns_due = !self.returns.is_empty();
        }
        // A worker that has written before must try again, because the judge would take its silence for a death.
        if log.is_denied() && log.has_written() {
            return false;
        }
        let due = log.records().update();
        self.heartbeats.write_blanks().await; // closes single records by replacing them with empty ones
        // The heartbeat comes before the records, because the judge takes a record without one for a restart of the
        // broker.
        if !self.heartbeats.write_if_due().await {
            return false;
        }
        self.write_returns().await;
        if !due.is_empty() && log.is_denied() && !std::mem::replace(&mut self.has_logged_denial, true) {
            let queue = &log.settings.queue;
            tracing::info!(
                "The broker denies the queue {queue}: if this worker dies, its tasks stay unfinished"
            );
        }
        let has_large = due.iter().any(|(.., info)| offload::may_be_large(&info.body));
        let written = stream::iter(due).map(|(serial, state, info)| write_record(log, serial, state, info));
        let beating = async {
            loop {
                sleep(PAUSE).await;
                self.heartbeats.write_if_due().await;
            }
        };
        tokio::select! {
            are_written = written.buffer_unordered(IN_FLIGHT).boxed().all(std::future::ready) => are_written,
            // A large body takes seconds to decode, and heartbeats must go on meanwhile.
            never = beating, if has_large => never,
        }
    }

    /// One attempt for each connection is enough: without this record, the tasks count as having died once.
    async fn write_returns(&mut self) {
        if std::mem::take(&mut self.are_returns_due)
            && (self.log.is_denied()
                || self.log.write(&self.log.returned(self.returns.clone())).await.is_ok())
        {
            self.returns.clear();
        }
    }
}

/// Returns false if the record has to be written again.
async fn write_record(log: &Arc<RecoveryLog>, serial: u64, state: State, info: Arc<RequestInfo>) -> bool {
    let (own_log, own_info) = (log.clone(), info.clone());
    let describe = move || own_log.record(serial, state, &own_info, /* reply_to */ None);
    let is_useless = log.is_denied() && !log.has_written();
    if !is_useless && let Some(entry) = offload::run(offload::may_be_large(&info.body), describe).await {
        match log.write(&entry).await {
            Ok(()) => tracing::debug!("Task {} is recorded", info.label()),
            // It would be too large again.
            Err(Error::TooLarge { .. }) => {}
            Err(_) => return false,
        }
    }
    log.records().written(serial, state);
    true
}

/// Whether this is a young early task that has succeeded or failed. Its end can wait: a stored state prevents a
/// verdict.
fn has_ended_young(info: &RequestInfo) -> bool {
    let progress = &info.progress;
    let is_young = progress.started().is_some_and(|at| wall::now() - at < YOUTH.as_secs_f64());
    is_young && !info.policy.acks_late && (progress.has_succeeded() || progress.has_failed())
}
