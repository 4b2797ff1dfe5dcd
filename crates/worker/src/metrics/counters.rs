//! Counts what a worker does.

use std::sync::atomic::{AtomicU64, Ordering};

/// The counters of a worker since its start.
#[derive(Debug, Default)]
pub struct Counters {
    /// Task messages that were read.
    pub received: Counter,
    /// Tasks that were started. With a state file, it includes earlier runs of the worker.
    pub started: Counter,
    /// Tasks that returned a value.
    pub succeeded: Counter,
    /// Tasks that failed, timed out or got invalid arguments.
    pub failed: Counter,
    /// Tasks that were scheduled for a retry.
    pub retried: Counter,
    /// Tasks that expired before they ran.
    pub expired: Counter,
    /// Tasks that were revoked before or while they ran.
    pub revoked: Counter,
    /// Tasks that ended with `Reject` or `Ignore`.
    pub rejected: Counter,
    /// Messages of tasks that are not registered.
    pub unregistered: Counter,
    /// Messages that are no valid task messages.
    pub invalid: Counter,
    /// Remote control requests that were invalid or failed.
    pub invalid_control: Counter,
    /// Invalid events of other workers.
    pub invalid_events: Counter,
    /// Cluster messages that were invalid, not plausible or out of date.
    pub ignored_cluster: Counter,
    /// Cluster messages that were dropped because too many waited for the broker, or for too long.
    pub cluster_dropped: Counter,
    /// Events that were dropped because too many waited for the broker.
    pub events_dropped: Counter,
}

/// A state of a task that is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskState {
    /// Its message was read.
    Received,
    /// It has started.
    Started,
    /// It has returned a value.
    Succeeded,
    /// It has failed, timed out or lost its process.
    Failed,
    /// It was scheduled for a retry.
    Retried,
    /// It expired before it ran.
    Expired,
    /// It was revoked before or while it ran.
    Revoked,
    /// It has ended with `Reject` or `Ignore`.
    Rejected,
}

impl TaskState {
    /// All states with their names in metrics.
    pub(crate) const ALL: [(TaskState, &str); 8] = [
        (TaskState::Received, "received"),
        (TaskState::Started, "started"),
        (TaskState::Succeeded, "succeeded"),
        (TaskState::Failed, "failed"),
        (TaskState::Retried, "retried"),
        (TaskState::Expired, "expired"),
        (TaskState::Revoked, "revoked"),
        (TaskState::Rejected, "rejected"),
    ];
}

impl Counters {
    pub(crate) fn of(&self, state: TaskState) -> &Counter {
        match state {
            TaskState::Received => &self.received,
            TaskState::Started => &self.started,
            TaskState::Succeeded => &self.succeeded,
            TaskState::Failed => &self.failed,
            TaskState::Retried => &self.retried,
            TaskState::Expired => &self.expired,
            TaskState::Revoked => &self.revoked,
            TaskState::Rejected => &self.rejected,
        }
    }
}

/// Lists every counter by name. A missing one is a compile error.
macro_rules! counters {
    ($($counter:ident),* $(,)?) => {
        impl Counters {
            /// All counters by name.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
                let Counters { $($counter),* } = self;
                [$((stringify!($counter), $counter.value())),*].into_iter()
            }
        }
    };
}

counters![
    received,
    started,
    succeeded,
    failed,
    retried,
    expired,
    revoked,
    rejected,
    unregistered,
    invalid,
    invalid_control,
    invalid_events,
    ignored_cluster,
    cluster_dropped,
    events_dropped,
];

/// A number that only increases.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// The current number.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds one.
    pub fn count(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, number: u64) {
        self.0.fetch_add(number, Ordering::Relaxed);
    }
}
