//! Counts what a worker does.

use std::sync::atomic::{AtomicU64, Ordering};

/// Declares the counters, and lists them by name.
macro_rules! counters {
    ($($(#[$doc:meta])+ $counter:ident,)+) => {
        /// The counters of a worker since its start.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])+ pub $counter: Counter,)+
        }

        impl Counters {
            /// All counters by name.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($counter), self.$counter.value())),+].into_iter()
            }
        }
    };
}

counters! {
    /// Task messages that were read.
    received,
    /// Tasks that were started. With a state file, it includes earlier runs of the worker.
    started,
    /// Tasks that returned a value.
    succeeded,
    /// Tasks that failed, timed out or got invalid arguments.
    failed,
    /// Tasks that were scheduled for a retry.
    retried,
    /// Tasks that expired before they ran.
    expired,
    /// Tasks that were revoked before or while they ran.
    revoked,
    /// Tasks that ended with `Reject` or `Ignore`.
    rejected,
    /// Messages of tasks that are not registered.
    unregistered,
    /// Messages that are no valid task messages.
    invalid,
    /// Remote control requests that were invalid or failed.
    invalid_control,
    /// Invalid events of other workers.
    invalid_events,
    /// Cluster messages that were invalid, not plausible or out of date.
    ignored_cluster,
    /// Cluster messages that were dropped because too many waited for the broker, or for too long.
    cluster_dropped,
    /// Events that were dropped because too many waited for the broker.
    events_dropped,
}

/// A state of a task that is counted. Each has the counter of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskState {
    Received,
    Started,
    Succeeded,
    /// Also if its process is lost.
    Failed,
    Retried,
    Expired,
    Revoked,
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
