//! Records early tasks as they start, because nothing else remains of them once they are acknowledged.
//!
//! A record follows the acknowledgement, so that the broker does not deliver a task again that the judge takes for lost.
//! No task waits for the broker's answer.
//!
//! | a task | is recorded |
//! |---|---|
//! | waits for its acknowledgement to leave | before it runs |
//! | follows a pause | at once |
//! | is one of a burst | after one or two [`STEP`]s, which the shortest tasks do not last |
//! | exceeds the [`Budget`] | by the reporter, when it is no longer young |

use std::convert::Infallible;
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
use crate::request::{RECORD_TIMEOUT, RequestInfo, Started};
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::records::YOUTH;

/// How long the start or the end of a young task waits to be written with others.
pub(super) const STEP: Duration = Duration::from_millis(5);
/// How many entries wait for the broker at once.
const IN_FLIGHT: usize = 256;
/// The bytes that a worker records in a second and at once, and what a task counts for besides its body.
const RATE: f64 = 4e6;
const BURST: f64 = 2e6;
const OVERHEAD: usize = 2000;

/// Never returns.
pub(super) async fn record_young(
    consumer: &Consumer,
    log: &Arc<RecoveryLog>,
    heartbeats: &Arc<Heartbeats>,
) -> Infallible {
    // The verdict on a young task waits for the early return of its message, which only the log's broker makes that soon.
    let returns_soon = log.settings.policy.returns_early && Arc::ptr_eq(&consumer.broker, &log.broker);
    let needed = if returns_soon { Transit::Sent } else { Transit::Safe };
    let budget = Budget { bytes: BURST, at: Instant::now() };
    let mut recorder = Recorder { log, heartbeats, needed, budget, writes: JoinSet::new() };
    let (starts, mut earlier, mut step_end) = (&consumer.requests.starts, Vec::new(), None);
    loop {
        let mut due = Vec::new();
        match step_end {
            None => {
                starts.changed.notified().await;
                yield_now().await; // for the acknowledgement
                due = starts.take_running();
                step_end = Some(Instant::now() + STEP);
            }
            Some(end) if end <= Instant::now() => {
                due = std::mem::replace(&mut earlier, starts.take_running());
                step_end = (!due.is_empty() || !earlier.is_empty()).then(|| Instant::now() + STEP);
            }
            Some(end) => drop(timeout_at(end, starts.changed.notified()).await),
        }
        let (waiting, go): (Vec<_>, Vec<_>) = starts.take_waiting().into_iter().unzip();
        let mut opened = Vec::new();
        waiting.iter().for_each(|started| _ = recorder.open(started, &mut opened));
        earlier.extend(due.into_iter().filter(|started| !recorder.open(started, &mut opened)));
        recorder.write(opened).await;
        drop(go);
    }
}

struct Recorder<'a> {
    log: &'a Arc<RecoveryLog>,
    heartbeats: &'a Arc<Heartbeats>,
    /// How far an acknowledgement must have come.
    needed: Transit,
    budget: Budget,
    writes: JoinSet<()>,
}

impl Recorder<'_> {
    /// Opens a record if the task needs one and can have it. Returns false if it has to wait for its acknowledgement.
    fn open(&mut self, started: &Started, opened: &mut Vec<(u64, Arc<RequestInfo>)>) -> bool {
        let Some(info) = started.info.upgrade() else { return true };
        let progress = &info.progress;
        if progress.end().is_some() || progress.is_recorded() || progress.is_spared() {
            return true;
        }
        if progress.started().is_none() || started.ack.transit() < self.needed {
            return false;
        }
        while self.writes.try_join_next().is_some() {}
        let is_log_ready =
            !self.log.is_denied() && !self.heartbeats.are_failing() && self.writes.len() < IN_FLIGHT;
        if is_log_ready && self.budget.take(OVERHEAD + info.size(), Instant::now()) {
            opened.push((self.log.records().open(info.clone(), Some(YOUTH)), info));
        }
        true
    }

    /// Returns when the entry has left.
    async fn write(&mut self, opened: Vec<(u64, Arc<RequestInfo>)>) {
        if opened.is_empty() {
            return;
        }
        let (log, heartbeats, (leaving, left)) =
            (self.log.clone(), self.heartbeats.clone(), oneshot::channel::<()>());
        // Only the answer shows it if a connection has to open first, or if another thread writes to a file.
        let awaits_answer = heartbeats.need_mark() || log.broker.transport.quirks().is_file;
        self.writes.spawn(async move {
            let has_large = opened.iter().any(|(_, info)| offload::may_be_large(&info.body));
            let describe =
                move || opened.iter().filter_map(|(serial, info)| log.young_record(*serial, info)).collect();
            let mut writing = pin!(heartbeats.write_starts(offload::run(has_large, describe).await));
            if poll_immediate(&mut writing).await.is_none() {
                yield_now().await; // the transport writes meanwhile
                let _leaving = awaits_answer.then_some(leaving);
                writing.await;
            }
        });
        let _ = timeout(RECORD_TIMEOUT, left).await;
    }
}

/// Bounds what a worker with many tasks or large ones costs itself, the broker and the judge.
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
