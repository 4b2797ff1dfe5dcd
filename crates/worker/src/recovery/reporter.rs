//! Writes this worker's records and heartbeats to the log.
//!
//! It looks for tasks that have run for a while, so that short tasks cost nothing, and an idle worker writes nothing. It
//! uses the publishing connection, and goes on while the worker reconnects or drains.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::entry::{Entry, pulse};
use super::log::RecoveryLog;
use crate::base::wall;
use crate::request::{End, RequestInfo, Stage};
use crate::worker::consumer::Consumer;

/// The seconds after which a task gets a record, and the pause between two looks. Together they stay below a second.
const MIN_AGE: f64 = 0.6;
const PAUSE: Duration = Duration::from_millis(200);
/// How many records wait for the broker at once.
const IN_FLIGHT: usize = 64;
/// How long a worker that ends tries to close its records.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports while the worker runs, and a last time after that.
pub(crate) async fn report_during<T>(
    consumer: &Consumer,
    log: &RecoveryLog,
    life: impl Future<Output = T>,
) -> T {
    let mut reporter = Reporter {
        consumer,
        log,
        ended: consumer.requests.follow_ends(),
        reconnects: 0,
        closings: 0,
        has_told_denial: false,
        heartbeat_at: Instant::now(),
    };
    let mut life = pin!(life);
    let outcome = loop {
        tokio::select! {
            biased;
            outcome = &mut life => break outcome,
            () = reporter.turn() => {}
        }
    };
    let last = async {
        while !reporter.write().await {
            sleep(PAUSE).await;
        }
    };
    if timeout(LAST_TIMEOUT, last).await.is_err() {
        tracing::warn!(
            "The broker is not responding: the last tasks count as lost unless they have a result"
        );
    }
    outcome
}

struct Reporter<'a> {
    consumer: &'a Consumer,
    log: &'a RecoveryLog,
    /// The requests that have ended with a record, or need one now.
    ended: mpsc::UnboundedReceiver<Arc<RequestInfo>>,
    reconnects: u64,
    /// `Records::closings` at the last heartbeat that was written.
    closings: u64,
    heartbeat_at: Instant,
    has_told_denial: bool,
}

impl Reporter<'_> {
    async fn turn(&mut self) {
        self.open_records();
        // A look takes long among a million tasks that wait for their ETA. Its duration would also count the time that a
        // busy machine gives to other programs.
        let next = Instant::now() + PAUSE.max(Duration::from_micros(2 * self.consumer.requests.len() as u64));
        loop {
            if !self.write().await {
                return sleep(PAUSE * 5).await;
            }
            let wake = match self.log.records().is_empty() {
                true => next,
                false => next.min(self.heartbeat_at + pulse(self.log.settings.lost_after)),
            };
            tokio::select! {
                Some(info) = self.ended.recv() => self.open_if_needed(info),
                () = tokio::time::sleep_until(wake) => {}
            }
            if Instant::now() >= next {
                return;
            }
        }
    }

    fn open_records(&self) {
        if self.consumer.pool.executor.load() == 0 {
            return;
        }
        let limit = wall::now() - MIN_AGE;
        for info in self.consumer.requests.at(Stage::Active) {
            if !info.progress.is_recorded() && info.progress.started().is_some_and(|at| at <= limit) {
                self.log.records().open(info, false);
            }
        }
    }

    fn open_if_needed(&self, info: Arc<RequestInfo>) {
        if !info.progress.is_recorded() && info.progress.end() != Some(End::Orderly) {
            self.log.records().open(info, false);
        }
    }

    /// Returns whether the log is up to date, or cannot be used at all.
    async fn write(&mut self) -> bool {
        while let Ok(info) = self.ended.try_recv() {
            self.open_if_needed(info);
        }
        let log = self.log;
        if std::mem::replace(&mut self.reconnects, log.broker.reconnects()) != self.reconnects {
            log.records().doubt();
        }
        if log.is_denied() && log.has_written() {
            return false;
        }
        let due = log.records().update(self.consumer.store.is_behind());
        if !due.is_empty() && log.is_denied() && !std::mem::replace(&mut self.has_told_denial, true) {
            let queue = &log.settings.queue;
            tracing::info!(
                "The broker denies the queue {queue}: if this worker dies, its tasks stay unfinished"
            );
        }
        let written = stream::iter(due).map(|(serial, state, info)| async move {
            let entry = if log.is_denied() && !log.has_written() {
                None
            } else {
                log.record(serial, state, &info, None)
            };
            let outcome = match entry {
                Some(entry) => {
                    log.write(&entry).await.inspect(|()| tracing::debug!("Task {} is recorded", info.label()))
                }
                None => Ok(()),
            };
            // One that is too large would be again.
            let is_over = outcome.err().is_none_or(|error| matches!(error, Error::TooLarge { .. }));
            if is_over {
                log.records().written(serial, state);
            }
            is_over
        });
        let mut written = written.buffer_unordered(IN_FLIGHT).boxed();
        let mut are_written = true;
        while are_written && let Some(is_over) = written.next().await {
            are_written = is_over;
        }
        drop(written); // they may hold the connection's lock
        self.write_heartbeat().await && are_written
    }

    async fn write_heartbeat(&mut self) -> bool {
        let log = self.log;
        let (heartbeat, closings) = {
            let mut records = log.records();
            let is_due = self.heartbeat_at.elapsed() >= pulse(log.settings.lost_after) && !records.is_empty();
            if !is_due && records.closings == self.closings {
                return true;
            }
            (records.heartbeat(&log.worker), records.closings)
        };
        self.heartbeat_at = Instant::now();
        let is_written =
            log.is_denied() && !log.has_written() || log.write(&Entry::Heartbeat(heartbeat)).await.is_ok();
        if is_written {
            self.closings = closings;
            log.wanted.notify_one();
        }
        is_written
    }
}
