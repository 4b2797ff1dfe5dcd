//! Writes this worker's records and heartbeats to the log.
//!
//! It looks for tasks that have run for a while, so that short tasks cost nothing, and it sleeps while the worker is idle. It
//! uses the publishing connection, and goes on while the worker reconnects or drains.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::judge::REMEMBERED;
use super::lag::Lag;
use super::unrecorded;
use super::withdrawal::withdraw_records;
use crate::base::backoff::Backoff;
use crate::base::shutdown::Shutdown;
use crate::base::{offload, wall};
use crate::request::{End, RequestInfo, Stage};
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::describe::call;
use crate::shared::recovery_log::entry::{Entry, Heartbeat, pulse};
use crate::shared::recovery_log::records::{RENEWAL, is_leftover};

/// The seconds after which a task gets a record, and the pause between two looks. Together they stay below a second.
const MIN_AGE: f64 = 0.6;
const PAUSE: Duration = Duration::from_millis(200);
/// The first pause after a failure. The later ones stay below the silence after which others start a late task.
const RETRY: Duration = Duration::from_secs(1);
/// How many records wait for the broker at once.
const IN_FLIGHT: usize = 64;
/// The most returned tasks that an entry names.
const MAX_RETURNED: usize = 4096;
/// How long a worker that ends tries to close its records.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports while the worker runs, and a last time after that.
pub(crate) async fn report_during<T>(
    consumer: &Consumer,
    log: &Arc<RecoveryLog>,
    life: impl Future<Output = T>,
) -> T {
    let mut reporter = Reporter {
        consumer,
        log,
        ended: consumer.requests.follow_ends(),
        reconnects: 0,
        closings: 0,
        has_told_denial: false,
        heartbeat_at: None,
        looked_at: None,
        was_draining: false,
        mark: None,
        marked_at: None,
        returns: Vec::new(),
        are_returns_due: false,
        retries: Backoff::new(RETRY, RETRY.max(2 * pulse(log.settings.lost_after))),
    };
    let lag = Lag::default();
    let (mut life, mut showing) = (pin!(life), pin!(lag.show(log)));
    let outcome = loop {
        tokio::select! {
            biased;
            outcome = &mut life => break outcome,
            () = reporter.turn(&lag) => {}
            never = &mut showing => match never {},
        }
    };
    let last = async {
        while !reporter.write().await {
            sleep(PAUSE).await;
        }
    };
    if timeout(LAST_TIMEOUT, last).await.is_err() {
        tracing::warn!(
            "The broker is not responding: other workers do not learn that the last tasks have ended"
        );
        if log.records().closings != reporter.closings {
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
    reconnects: u64,
    /// `Records::closings` at the last heartbeat that was written.
    closings: u64,
    heartbeat_at: Option<Instant>,
    looked_at: Option<Instant>,
    was_draining: bool,
    mark: Option<String>,
    marked_at: Option<Instant>,
    /// The late calls that have gone back to their queues.
    returns: Vec<String>,
    are_returns_due: bool,
    has_told_denial: bool,
    retries: Backoff,
}

impl Reporter<'_> {
    async fn turn(&mut self, lag: &Lag) {
        self.open_records();
        // A look takes long among a million tasks that wait for their ETA. Its duration would also count the time that a
        // busy machine gives to other programs.
        let next = Instant::now() + PAUSE.max(Duration::from_micros(2 * self.consumer.requests.len() as u64));
        loop {
            if !lag.measure(self.write()).await {
                let _ = timeout(self.retries.next(), self.log.broker.reached(self.reconnects + 1)).await;
                return;
            }
            self.retries.reset();
            if Instant::now() >= next {
                return self.sleep_while_idle().await;
            }
            let heartbeat_at = self.heartbeat_at.filter(|_| !self.log.records().is_empty());
            let wake = heartbeat_at.map_or(next, |at| next.min(at + pulse(self.log.settings.lost_after)));
            tokio::select! {
                Some(info) = self.next_urgent_end() => self.note_end(info),
                () = tokio::time::sleep_until(wake) => {}
            }
            if Instant::now() >= next && !self.is_idle() {
                return;
            }
        }
    }

    fn is_idle(&self) -> bool {
        let (load, records) = (self.consumer.pool.executor.load(), self.log.records());
        load == 0 && records.is_empty() && records.closings == self.closings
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
            () = sleep(pulse(log.settings.lost_after)), if log.may_have_stragglers() => {}
        }
    }

    /// Skips the ends that wait for the next pulse anyway, because each write looks at all records.
    async fn next_urgent_end(&mut self) -> Option<Arc<RequestInfo>> {
        loop {
            let info = self.ended.recv().await?;
            if !is_leftover(&info)
                || info.is_first_return()
                || self.consumer.shutdown.current() != Shutdown::No
            {
                return Some(info);
            }
        }
    }

    fn open_records(&self) {
        if self.consumer.pool.executor.load() == 0 {
            return;
        }
        let limit = wall::now() - MIN_AGE;
        for info in self.consumer.requests.at(Stage::Active) {
            let is_long = info.progress.started().is_some_and(|at| at <= limit);
            if is_long && !info.progress.is_recorded() && !info.progress.is_spared() {
                self.log.records().open(info, false);
            }
        }
    }

    fn note_end(&mut self, info: Arc<RequestInfo>) {
        if info.is_first_return() && self.returns.len() < MAX_RETURNED {
            self.returns.push(call(&info));
            self.are_returns_due = true;
        } else if !info.progress.is_recorded() && info.progress.end() != Some(End::Orderly) {
            self.log.records().open(info, false);
        }
    }

    /// Returns whether the log is up to date, or cannot be used at all.
    async fn write(&mut self) -> bool {
        while let Ok(info) = self.ended.try_recv() {
            self.note_end(info);
        }
        let log = self.log;
        if std::mem::replace(&mut self.reconnects, log.broker.reconnects()) != self.reconnects {
            log.records().doubt();
            (self.marked_at, self.are_returns_due) = (None, !self.returns.is_empty());
        }
        if log.is_denied() && log.has_written() {
            return false;
        }
        let due = log.records().update();
        self.write_blanks().await;
        // It comes first, because the judge takes a record without a heartbeat for a sign of a restart.
        if !self.write_heartbeat().await {
            return false;
        }
        self.write_returns().await;
        if !due.is_empty() && log.is_denied() && !std::mem::replace(&mut self.has_told_denial, true) {
            let queue = &log.settings.queue;
            tracing::info!(
                "The broker denies the queue {queue}: if this worker dies, its tasks stay unfinished"
            );
        }
        let has_large = due.iter().any(|(.., info)| offload::may_be_large(&info.body));
        let written = stream::iter(due).map(|(serial, state, info)| async move {
            let entry = if log.is_denied() && !log.has_written() {
                None
            } else {
                let (log, info) = (log.clone(), info.clone());
                offload::run(offload::may_be_large(&info.body), move || {
                    log.record(serial, state, &info, None)
                })
                .await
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
        let beating = async {
            loop {
                sleep(PAUSE).await;
                self.write_heartbeat().await;
            }
        };
        tokio::select! {
            are_written = written.buffer_unordered(IN_FLIGHT).boxed().all(std::future::ready) => are_written,
            // A large body takes seconds to decode.
            never = beating, if has_large => never,
        }
    }

    /// Closes a few of many records by blanks, since a heartbeat would list all others. If that fails, a heartbeat is still due.
    async fn write_blanks(&mut self) {
        let log = self.log;
        let is_pulse_due = self.heartbeat_at.is_none_or(|at| at.elapsed() >= pulse(log.settings.lost_after));
        if is_pulse_due || !log.has_written() {
            return;
        }
        let (closed, closings) = {
            let records = log.records();
            (records.closed_since(self.closings), records.closings)
        };
        let Some(closed) = closed else { return };
        let blanks: Vec<_> = closed.into_iter().map(|serial| log.blank(serial)).collect();
        if try_join_all(blanks.iter().map(|blank| log.write(blank))).await.is_ok() {
            self.closings = closings;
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

    async fn write_heartbeat(&mut self) -> bool {
        let (log, is_draining) = (self.log, self.consumer.shutdown.current() != Shutdown::No);
        if !self.is_heartbeat_due(is_draining) {
            return true;
        }
        let is_useless = log.is_denied() && !log.has_written();
        if !is_useless && self.marked_at.is_none_or(|at| at.elapsed() > RENEWAL) {
            match log.mark().await {
                Err(error) if error.is_recoverable() => {}
                mark => (self.mark, self.marked_at) = (mark.ok().flatten(), Some(Instant::now())),
            }
        }
        let (heartbeat, closings) = {
            let mut records = log.records();
            (
                Heartbeat { mark: self.mark.clone(), is_draining, ..records.heartbeat(&log.worker) },
                records.closings,
            )
        };
        let (now, is_written) =
            (Instant::now(), is_useless || log.write(&Entry::Heartbeat(heartbeat)).await.is_ok());
        if is_written {
            (self.heartbeat_at, self.closings, self.was_draining) = (Some(now), closings, is_draining);
            // Each look for a judge is a request to the broker.
            if self.looked_at.is_none_or(|at| now - at >= pulse(log.settings.lost_after))
                || log.records().is_empty()
            {
                self.looked_at = Some(now);
                log.wanted.notify_one();
            }
        }
        is_written
    }

    fn is_heartbeat_due(&self, is_draining: bool) -> bool {
        let (records, lost_after) = (self.log.records(), self.log.settings.lost_after);
        let is_older = |age| self.heartbeat_at.is_none_or(|at| at.elapsed() >= age);
        match records.is_empty() {
            _ if records.closings != self.closings || is_draining && records.has_leftovers => true,
            true => {
                self.log.may_have_stragglers()
                    && lost_after.is_some_and(|silence| is_older(silence.min(REMEMBERED) / 3))
            }
            false => is_older(pulse(lost_after)) || is_draining != self.was_draining,
        }
    }
}
