//! Writes a *record* of each early task to the recovery log as it starts, because nothing else remains of it once it is
//! acknowledged. A task is *young* until it has run for [`YOUTH`]. To *leave* means to be written to the broker's
//! socket. An *entry* is one message of the log, with any number of records.
//!
//! No task waits for the broker's answer. A kill between a record and its acknowledgement leaves both the record and the
//! message, so whoever gets a redelivered task tells the judge.
//!
//! | a task | is recorded |
//! |---|---|
//! | waits for its acknowledgement to leave | before that |
//! | follows a pause | at once |
//! | is one of a burst | after one or two [`STEP`]s, which the shortest tasks do not last |
//! | exceeds the [`Budget`] | by the reporter, when it is no longer young |

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::poll_immediate;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout, timeout_at};

use super::heartbeats::Heartbeats;
use crate::acks::Transit;
use crate::base::offload;
use crate::request::{RequestInfo, Started};
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::describe::call;
use crate::shared::recovery_log::records::YOUTH;

/// How long the start or the end of a young task waits to be written with others.
pub(super) const STEP: Duration = Duration::from_millis(5);
/// The longest wait for an entry to leave.
const LEAVING: Duration = Duration::from_millis(400);
/// How many entries wait for the broker at once.
const IN_FLIGHT: usize = 256;
/// The bytes that a worker records in a second and at once, and what a task counts for besides its body.
const RATE: f64 = 4e6;
const BURST: f64 = 2e6;
const OVERHEAD: usize = 2000;

/// Collects starts from now on. The future never returns.
pub(super) fn record_young<'a>(
    consumer: &'a Consumer,
    log: &'a Arc<RecoveryLog>,
    heartbeats: &'a Arc<Heartbeats>,
) -> impl Future<Output = !> {
    // If a kill loses the acknowledgement, the message must return before the verdict. That is so only on the log's own
    // broker, with the early return of dead workers' messages. Elsewhere, a record waits until no kill can undo the
    // acknowledgement.
    let returns_soon = log.settings.policy.returns_early && Arc::ptr_eq(&consumer.broker, &log.broker);
    let needed = if returns_soon { Transit::Sent } else { Transit::Safe };
    let budget = Budget { bytes: BURST, at: Instant::now() };
    consumer.requests.starts.follow(/* may_withhold */ returns_soon);
    Recorder { log, heartbeats, needed, budget, opened: Vec::new(), writes: JoinSet::new() }.run(consumer)
}

struct Recorder<'a> {
    log: &'a Arc<RecoveryLog>,
    heartbeats: &'a Arc<Heartbeats>,
    /// How far the acknowledgement of a running task must have come before the task is recorded.
    needed: Transit,
    budget: Budget,
    /// The records for the next write to the log, each with its serial number.
    opened: Vec<(u64, Arc<RequestInfo>)>,
    writes: JoinSet<()>,
}

impl Recorder<'_> {
    async fn run(mut self, consumer: &Consumer) -> ! {
        let starts = &consumer.requests.starts;
        // These are due when the step ends: the starts of the last step, and those whose acknowledgements have not left yet.
        let mut earlier: Vec<Started> = Vec::new();
        let mut step_end: Option<Instant> = None;
        loop {
            let (mut due, mut redelivered) = (Vec::new(), Vec::new());
            match step_end {
                // After a pause, the first starts are due at once.
                None => {
                    starts.changed.notified().await;
                    yield_now().await; // lets the acknowledgement leave first
                    (due, redelivered) = (starts.take_running(), starts.take_redelivered());
                    step_end = Some(Instant::now() + STEP);
                }
                Some(end) if end <= Instant::now() => {
                    due = std::mem::replace(&mut earlier, starts.take_running());
                    redelivered = starts.take_redelivered();
                    step_end = (!due.is_empty() || !earlier.is_empty()).then(|| Instant::now() + STEP);
                }
                Some(end) => drop(timeout_at(end, starts.changed.notified()).await),
            }
            // Each of these tasks comes with a guard that withholds its acknowledgement until the guard is dropped.
            let waiting = starts.take_waiting();
            for (info, _) in waiting.iter().filter(|(info, _)| needs_record(info)) {
                self.open(info.clone());
            }
            for started in due {
                match started.info.upgrade().filter(|info| needs_record(info)) {
                    Some(info) if self.is_unacknowledged(&info, &started) => earlier.push(started),
                    Some(info) => self.open(info),
                    None => {}
                }
            }
            self.write(redelivered).await;
            drop(waiting); // their acknowledgements leave now
        }
    }

    fn is_unacknowledged(&self, info: &RequestInfo, started: &Started) -> bool {
        info.progress.started().is_none() || started.ack.transit() < self.needed
    }

    fn is_log_ready(&mut self) -> bool {
        while self.writes.try_join_next().is_some() {}
        !self.log.is_denied() && !self.heartbeats.are_failing() && self.writes.len() < IN_FLIGHT
    }

    fn open(&mut self, info: Arc<RequestInfo>) {
        if self.is_log_ready() && self.budget.take(OVERHEAD + info.size(), Instant::now()) {
            let serial = self.log.records().open(info.clone(), Some(YOUTH));
            self.opened.push((serial, info));
        }
    }

    /// Returns when the entry has left.
    async fn write(&mut self, redelivered: Vec<Arc<RequestInfo>>) {
        let opened = std::mem::take(&mut self.opened);
        if opened.is_empty() && (redelivered.is_empty() || !self.is_log_ready()) {
            return;
        }
        let redelivered: Vec<String> = redelivered.iter().map(|info| call(info)).collect();
        let (log, heartbeats) = (self.log.clone(), self.heartbeats.clone());
        let (leaving, left) = oneshot::channel::<()>(); // nothing is sent: the sender lives until the entry has left
        // Usually the entry has left after one yield. If a connection has to open first, or another thread writes the
        // broker's file, only the broker's answer shows that. `need_mark` means that a connection may have to open.
        let is_first = heartbeats.need_mark() && self.writes.is_empty();
        let awaits_answer = is_first || log.broker.transport.quirks().is_file;
        self.writes.spawn(async move {
            let has_large = opened.iter().any(|(_, info)| offload::may_be_large(&info.body));
            let describe =
                move || opened.iter().filter_map(|(serial, info)| log.young_record(*serial, info)).collect();
            let mut writing =
                pin!(heartbeats.write_starts(offload::run(has_large, describe).await, redelivered));
            if poll_immediate(&mut writing).await.is_none() {
                yield_now().await; // the transport writes meanwhile
                let _leaving = awaits_answer.then_some(leaving);
                writing.await;
            }
        });
        let _ = timeout(LEAVING, left).await;
    }
}

/// Whether the task still runs and has no record. A *spared* task needs none: it may have sent its retry already, so no
/// other worker may fail it.
fn needs_record(info: &RequestInfo) -> bool {
    info.progress.end().is_none() && !info.progress.is_recorded() && !info.progress.is_spared()
}

/// A token bucket of bytes. It bounds what the records of many or large tasks cost the worker, the broker and the
/// judge.
struct Budget {
    bytes: f64,
    at: Instant,
}

impl Budget {
    fn take(&mut self, bytes: usize, now: Instant) -> bool {
        let earned = RATE * (now - std::mem::replace(&mut self.at, now)).as_secs_f64();
        self.bytes = BURST.min(self.bytes + earned);
        let is_enough = self.bytes >= bytes as f64;
        if is_enough {
            self.bytes -= bytes as f64;
        }
        is_enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_records_a_thousand_tasks_at_once_and_twice_as_many_in_a_second() {
        let start = Instant::now();
        let mut budget = Budget { bytes: BURST, at: start };
        let mut taken = |millis| {
            let now = start + Duration::from_millis(millis);
            (0..5000).filter(|_| budget.take(OVERHEAD, now)).count()
        };
        assert_eq!([0, 0, 250, 60_000].map(&mut taken), [1000, 0, 500, 1000]);
    }
}
