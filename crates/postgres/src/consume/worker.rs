//! What outlasts the connections of one worker: which of them is the current one, and the runs that the database has
//! yet to hear of.

use std::sync::{Mutex, Weak};

use celeriac_broker::lock::lock;
use tokio::sync::Notify;

use super::runs::Runs;

/// `O` is the type of an owner, which refers to this.
pub(crate) struct Worker<O> {
    /// The last owner that has taken over from the lost ones. Before that, it could not commit their tasks.
    pub(super) current: Mutex<Weak<O>>,
    pub(super) runs: Mutex<Runs>,
    /// Tells the current owner that `runs` has begun to wait for a poll.
    pub(super) has_runs: Notify,
}

impl<O> Default for Worker<O> {
    fn default() -> Self {
        Worker { current: Mutex::new(Weak::new()), runs: Mutex::default(), has_runs: Notify::new() }
    }
}

impl<O> Worker<O> {
    pub(super) fn change_runs(&self, change: impl FnOnce(&mut Runs)) {
        let mut runs = lock(&self.runs);
        let was_due = runs.due().is_some();
        change(&mut runs);
        if !was_due && runs.due().is_some() {
            self.has_runs.notify_one();
        }
    }
}
