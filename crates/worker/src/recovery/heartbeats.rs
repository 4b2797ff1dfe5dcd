//! Writes this worker's heartbeats to the recovery log. A *record* there says that a task runs here. Each heartbeat
//! shows that the worker lives, and *closes* the records that it does not list. A *pulse* is the longest time between
//! two heartbeats. A *mark* is a token on the broker that a restart erases, by which the judge sees that entries may be
//! lost.

use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::judge::REMEMBERED;
use crate::base::shutdown::{Shutdown, ShutdownHandle};
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::{Entry, Heartbeat, Record, pulse};
use crate::shared::recovery_log::records::RENEWAL;

pub(super) struct Heartbeats {
    log: Arc<RecoveryLog>,
    shutdown: ShutdownHandle,
    written: Mutex<Written>,
}

/// What the log has learned so far.
#[derive(Default)]
struct Written {
    /// How many closings of records the log knows of. `Records::closings` counts all of them.
    closings: u64,
    written_at: Option<Instant>,
    has_failed: bool,
    /// When a heartbeat last had this worker check that the log has a judge.
    polled_at: Option<Instant>,
    /// Whether a heartbeat has said that the worker shuts down.
    was_draining: bool,
    /// The mark that heartbeats name, and when it was left.
    mark: Option<String>,
    marked_at: Option<Instant>,
}

impl Heartbeats {
    pub(super) fn new(log: Arc<RecoveryLog>, shutdown: ShutdownHandle) -> Self {
        Heartbeats { log, shutdown, written: Mutex::default() }
    }

    /// Whether the log may have a record that is closed here.
    pub(super) fn are_behind(&self) -> bool {
        let closings = self.log.records().closings;
        closings != lock(&self.written).closings
    }

    pub(super) fn are_failing(&self) -> bool {
        lock(&self.written).has_failed
    }

    /// Whether the next heartbeat needs a new mark, and perhaps a new connection.
    pub(super) fn need_mark(&self) -> bool {
        lock(&self.written).marked_at.is_none_or(|at| at.elapsed() > RENEWAL)
    }

    pub(super) fn forget_mark(&self) {
        lock(&self.written).marked_at = None;
    }

    /// When a worker with open records owes the next heartbeat. `None` before the first.
    pub(super) fn next_pulse(&self) -> Option<Instant> {
        lock(&self.written).written_at.map(|at| at + pulse(self.log.settings.lost_after))
    }

    /// Returns false if a heartbeat is due, and is not written.
    pub(super) async fn write_if_due(&self) -> bool {
        !self.is_due() || self.write(Entry::Heartbeat).await
    }

    /// Writes the records of early tasks that have just started. A heartbeat goes with them if it is short, or due.
    pub(super) async fn write_starts(&self, records: Vec<Record>, redelivered: Vec<String>) {
        let worker = self.log.worker.clone();
        let starts = |heartbeat| Entry::Starts { worker, heartbeat, records, redelivered };
        if self.log.records().are_few() || self.is_pulse_due() {
            self.log.records().update(); // closes the records that the log no longer needs
            self.write(|heartbeat| starts(Some(heartbeat))).await;
        } else if self.log.write(&starts(None)).await.is_err() {
            lock(&self.written).has_failed = true;
        }
    }

    /// Closes a few of many records by *blanks*, empty records that replace them, since a heartbeat would list all
    /// others. If that fails, a heartbeat is still due.
    pub(super) async fn write_blanks(&self) {
        let (log, written) = (&self.log, lock(&self.written).closings);
        if self.is_pulse_due() || !log.has_written() {
            return;
        }
        let (closed, closings) = {
            let records = log.records();
            (records.closed_since(written), records.closings)
        };
        let Some(closed) = closed else { return }; // a heartbeat is shorter than their blanks
        let blanks: Vec<_> = closed.into_iter().map(|serial| log.blank(serial)).collect();
        if try_join_all(blanks.iter().map(|blank| log.write(blank))).await.is_ok() {
            let mut written = lock(&self.written);
            written.closings = written.closings.max(closings);
        }
    }

    /// Writes an entry with a new heartbeat, after renewing the mark if need be. Returns whether the log has it.
    async fn write(&self, entry: impl FnOnce(Heartbeat) -> Entry) -> bool {
        let (log, is_draining) = (&self.log, self.is_draining());
        // A log that the broker denies, and that has no record of this worker, counts as up to date.
        let is_useless = log.is_denied() && !log.has_written();
        if !is_useless && self.need_mark() {
            match log.mark().await {
                Err(error) if error.is_recoverable() => {}
                mark => {
                    let mut written = lock(&self.written);
                    (written.mark, written.marked_at) = (mark.ok().flatten(), Some(Instant::now()));
                }
            }
        }
        let mark = lock(&self.written).mark.clone();
        let (heartbeat, closings) = {
            let mut records = log.records();
            (Heartbeat { mark, is_draining, ..records.heartbeat(&log.worker) }, records.closings)
        };
        let (now, is_written) = (Instant::now(), is_useless || log.write(&entry(heartbeat)).await.is_ok());
        let mut written = lock(&self.written);
        written.has_failed = !is_written;
        if is_written {
            // The answers to two writes may come in any order.
            (written.written_at, written.closings) =
                (written.written_at.max(Some(now)), written.closings.max(closings));
            written.was_draining |= is_draining;
            // Checking for a judge costs a request to the broker, so it happens once in a pulse.
            if written.polled_at.is_none_or(|at| now - at >= pulse(log.settings.lost_after)) {
                written.polled_at = Some(now);
                log.wanted.notify_one(); // asks for that check
            }
        }
        is_written
    }

    fn is_draining(&self) -> bool {
        self.shutdown.current() != Shutdown::No
    }

    fn is_pulse_due(&self) -> bool {
        self.next_pulse().is_none_or(|at| at <= Instant::now())
    }

    fn is_due(&self) -> bool {
        let (log, is_draining) = (&self.log, self.is_draining());
        let (is_empty, has_leftovers) = {
            let records = log.records();
            (records.is_empty(), records.has_leftovers)
        };
        // Leftovers, the records of late tasks that have succeeded, wait for the next pulse except in a shutdown.
        if self.are_behind() || (is_draining && has_leftovers) {
            return true;
        }
        if !is_empty {
            return self.is_pulse_due() || is_draining != lock(&self.written).was_draining;
        }
        // A *straggler*, a write that got no answer, may still arrive and reopen a closed record. The judge ignores it
        // only while it remembers a later heartbeat, so heartbeats go on meanwhile, three times as often as needed.
        let is_older = |age| lock(&self.written).written_at.is_none_or(|at| at.elapsed() >= age);
        log.may_have_stragglers()
            && log.settings.lost_after.is_some_and(|silence| is_older(silence.min(REMEMBERED) / 3))
    }
}
