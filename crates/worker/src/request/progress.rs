//! What has happened to a request so far, and the request to terminate it.
//!
//! The task's thread writes these facts. Remote control, recovery and the limit store read them from other threads.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, AtomicU32, AtomicU64, Ordering};

use celeriac_broker::lock::lock;
use chrono::{DateTime, Utc};
use tokio::sync::Notify;

use crate::dispatch::State;
use crate::metrics::counters::TaskState;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It waits for its ETA.
    Scheduled,
    /// It waits for its rate limit or a runner.
    Reserved,
    Active,
}

#[derive(Debug, Default)]
pub struct Progress {
    /// Its state in the dispatch machine. Once the task runs, this is [`State::Acknowledged`], even for a late task.
    state: Mutex<State>,
    /// The start in seconds since 1970, as the bits of a float; zero before the start.
    started: AtomicU64,
    /// The same for its arrival at a worker, if it has waited in the limit store since.
    arrived: AtomicU64,
    /// The same for the moment when it began to wait for the judge, or for its run on another worker.
    held_up: AtomicU64,
    /// The process that runs it; zero before the start.
    pid: AtomicU32,
    /// The run time that its process has measured, in seconds, as the bits of a float; zero if it has not.
    runtime: AtomicU32,
    /// The seconds for which its retry waits.
    pub(crate) retry_wait: AtomicU32,
    /// Whether its message is settled, in any way.
    pub(crate) acknowledged: AtomicBool,
    /// [`ABANDONED`], [`RETRIED`], [`SUCCEEDED`], [`HANDED_OVER`], [`FAILED`], [`OTHER`], or 0 before its end.
    outcome: AtomicU8,
    /// Whether it is a late task that was acknowledged only after its connection was lost.
    has_lost_ack: AtomicBool,
    // The methods that set the following flags explain them.
    is_doubted: AtomicBool,
    is_vouched: AtomicBool,
    has_sent_nothing: AtomicBool,
    is_dropped: AtomicBool,
    is_recorded: AtomicBool,
    has_advanced: AtomicBool,
    is_spared: AtomicBool,
    /// It is revoked, although its id has expired from the set of revoked ids while the worker held it.
    pub(crate) stays_revoked: AtomicBool,
    has_timed_out: AtomicBool,
}

const ABANDONED: u8 = 1;
const RETRIED: u8 = 2;
const SUCCEEDED: u8 = 3;
const HANDED_OVER: u8 = 4;
const FAILED: u8 = 5;
const OTHER: u8 = 6;

/// How a worker's part in a request has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// Nothing is left to do for other workers.
    Orderly,
    /// It has started and gets no outcome here.
    Abandoned,
    /// It has finished, but the broker delivers its message again.
    Unacknowledged,
}

impl Progress {
    pub fn stage(&self) -> Stage {
        match *lock(&self.state) {
            State::Acknowledged => Stage::Active,
            State::Scheduled => Stage::Scheduled,
            _ => Stage::Reserved,
        }
    }

    pub(crate) fn set_state(&self, state: State) {
        *lock(&self.state) = state;
        if matches!(state, State::Checking | State::Elsewhere) && self.held_up.load(Ordering::Relaxed) == 0 {
            self.held_up.store(crate::base::wall::now().to_bits(), Ordering::Relaxed);
        }
    }

    /// When Celery would have started it, if it has waited for the judge or for another worker since. Its expiry is
    /// checked against that time.
    pub(super) fn held_up(&self) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp_micros((read_time(&self.held_up)? * 1e6) as i64)
    }

    /// What it waits for, unless it runs.
    pub(crate) fn waits_for(&self) -> Option<&'static str> {
        Some(match *lock(&self.state) {
            State::Settling => "its settlement",
            State::Scheduled => "its ETA",
            State::Offered | State::Unstored => "the limit store",
            State::Throttled | State::Backlogged => "its rate limit",
            State::Checking => "a check of its earlier runs",
            State::Elsewhere => "its end on another worker",
            State::Due | State::Ready | State::Starting | State::Running => "a free slot",
            State::Writing | State::Acknowledged => return None,
        })
    }

    /// When the worker noted its start, in seconds since 1970. A Python task may have begun earlier: the memory
    /// that its process shares with the worker has the exact time.
    pub fn started(&self) -> Option<f64> {
        read_time(&self.started)
    }

    pub(crate) fn arrived(&self) -> Option<f64> {
        read_time(&self.arrived)
    }

    pub(crate) fn is_from_store(&self) -> bool {
        self.arrived().is_some()
    }

    pub(crate) fn set_arrived(&self, arrived: f64) {
        self.arrived.store(arrived.to_bits(), Ordering::Relaxed);
    }

    pub fn pid(&self) -> Option<u32> {
        Some(self.pid.load(Ordering::Relaxed)).filter(|pid| *pid > 0)
    }

    /// Marks it as started at `now`, in seconds since 1970, in this process.
    pub fn start(&self, now: f64, pid: u32) {
        self.pid.store(pid, Ordering::Relaxed);
        self.started.store(now.to_bits(), Ordering::Relaxed);
        self.set_state(State::Acknowledged);
    }

    pub(super) fn set_runtime(&self, seconds: f64) {
        self.runtime.store((seconds as f32).to_bits(), Ordering::Relaxed);
    }

    /// The seconds for which it has had a slot.
    pub(super) fn duration(&self) -> f64 {
        match f32::from_bits(self.runtime.load(Ordering::Relaxed)) {
            runtime if runtime > 0.0 => runtime.into(),
            _ => self.started().map_or(0.0, |started| crate::base::wall::now() - started),
        }
    }

    /// Says that it gets no outcome here, so that another worker takes it for lost.
    pub fn abandon(&self) {
        self.outcome.store(ABANDONED, Ordering::Relaxed);
    }

    /// Sets its outcome. That also replaces [`abandon`](Self::abandon).
    pub(super) fn conclude(&self, state: TaskState) {
        let outcome = match state {
            TaskState::Retried => RETRIED,
            TaskState::Succeeded => SUCCEEDED,
            TaskState::Failed => FAILED,
            _ => OTHER,
        };
        self.outcome.store(outcome, Ordering::Relaxed);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.outcome.load(Ordering::Relaxed) == FAILED
    }

    /// Says that no other worker may fail it if this one dies, because its retry may be sent already.
    pub(super) fn spare(&self) {
        self.is_spared.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_spared(&self) -> bool {
        self.is_spared.load(Ordering::Relaxed)
    }

    /// Says that RabbitMQ's `consumer_timeout` has ended the connection that delivered it, or a later one.
    pub(super) fn time_out(&self) {
        self.has_timed_out.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Relaxed)
    }

    /// Says that a fault of the broker may have lost this run's result or a message that it sent. A redelivery then
    /// runs again.
    pub fn doubt(&self) {
        self.is_doubted.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.is_doubted.load(Ordering::Relaxed)
    }

    /// Says that its end is committed, which has taken any fault of the broker into account.
    pub(super) fn vouch(&self) {
        self.is_vouched.store(true, Ordering::Relaxed);
    }

    /// Whether it is doubted or has failed, because a fault of the broker may also be the cause of a failure.
    pub(crate) fn may_be_spoiled(&self) -> bool {
        (self.is_doubted() || self.has_failed()) && !self.is_vouched.load(Ordering::Relaxed)
    }

    /// Whether it has started and has no outcome.
    pub(super) fn is_cut_short(&self) -> bool {
        self.started().is_some() && matches!(self.outcome.load(Ordering::Relaxed), 0 | ABANDONED)
    }

    /// Says that this run has ended without sending a message, such as the next step of a chain, that the broker could
    /// lose.
    pub fn sent_nothing(&self) {
        self.has_sent_nothing.store(true, Ordering::Relaxed);
    }

    pub(super) fn may_have_sent(&self) -> bool {
        self.started().is_some() && !self.has_sent_nothing.load(Ordering::Relaxed)
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.outcome.load(Ordering::Relaxed) == SUCCEEDED
    }

    /// Whether it has sent a retry.
    pub(crate) fn is_retried(&self) -> bool {
        self.outcome.load(Ordering::Relaxed) == RETRIED
    }

    /// Says that this run of a resumable task has stored a checkpoint, which resets its count of fatal deliveries.
    pub(super) fn advance(&self) {
        self.has_advanced.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_advanced(&self) -> bool {
        self.has_advanced.load(Ordering::Relaxed)
    }

    /// Ends it by a handover. That clears any doubt: its checkpoints are stored, so a second delivery would repair
    /// nothing.
    pub(crate) fn hand_over(&self) {
        self.outcome.store(HANDED_OVER, Ordering::Relaxed);
        self.is_doubted.store(false, Ordering::Relaxed);
    }

    pub(crate) fn is_handed_over(&self) -> bool {
        self.outcome.load(Ordering::Relaxed) == HANDED_OVER
    }

    pub(super) fn lose_ack(&self) {
        self.has_lost_ack.store(true, Ordering::Relaxed);
    }

    /// Says that the worker no longer holds the request.
    pub(super) fn dropped(&self) {
        self.is_dropped.store(true, Ordering::SeqCst);
    }

    /// How the request has ended, for the recovery log. `None` while the worker holds it.
    pub(crate) fn end(&self) -> Option<End> {
        self.is_dropped.load(Ordering::SeqCst).then(|| match self.outcome.load(Ordering::Relaxed) {
            ABANDONED if !self.is_spared() => End::Abandoned,
            _ if self.has_lost_ack.load(Ordering::Relaxed) => End::Unacknowledged,
            _ => End::Orderly,
        })
    }

    /// Whether the recovery log says that it runs here.
    pub(crate) fn is_recorded(&self) -> bool {
        self.is_recorded.load(Ordering::SeqCst)
    }

    /// With `SeqCst` here and in [`end`](Self::end), a task that ends now sees this flag, or the caller then sees the end.
    pub(crate) fn set_recorded(&self, is_recorded: bool) {
        self.is_recorded.store(is_recorded, Ordering::SeqCst);
    }
}

fn read_time(bits: &AtomicU64) -> Option<f64> {
    Some(f64::from_bits(bits.load(Ordering::Relaxed))).filter(|seconds| *seconds > 0.0)
}

/// The request to terminate a task, by remote control.
#[derive(Debug, Default)]
pub(crate) struct Termination {
    signal: AtomicI32,
    requested: Notify,
}

impl Termination {
    /// Terminates the task as by this signal, now or when it starts.
    pub(crate) fn request(&self, signal: i32) {
        self.signal.store(signal.max(1), Ordering::Release);
        self.requested.notify_one();
    }

    /// Waits for a request, and returns its signal.
    pub(crate) async fn requested(&self) -> i32 {
        loop {
            if let signal @ 1.. = self.signal.load(Ordering::Acquire) {
                return signal;
            }
            self.requested.notified().await;
        }
    }
}
