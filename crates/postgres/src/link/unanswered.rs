//! Measures the silence of a link: for how long the server has owed an answer without showing any progress.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use celeriac_broker::lock::lock;

/// The calls that wait for an answer.
#[derive(Default)]
pub(super) struct Unanswered {
    count: usize,
    /// Since when an answer is due. That may be one to a call that was given up.
    since: Option<Instant>,
}

/// Counts a call until it is dropped.
pub(super) struct Waiting<'a>(&'a Mutex<Unanswered>);

impl Unanswered {
    pub(super) fn add(calls: &Mutex<Self>) -> Waiting<'_> {
        let mut all = lock(calls);
        all.count += 1;
        all.since.get_or_insert_with(Instant::now);
        Waiting(calls)
    }

    /// `progress` is the server's last sign of work. If no caller waits, such a sign is the answer to a call that was given up.
    pub(super) fn silence(&mut self, progress: Option<Instant>) -> Duration {
        if self.count == 0 && progress > self.since {
            self.since = None;
        }
        self.since.and(self.since.max(progress)).map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Waiting<'_> {
    pub(super) fn answered(self) {
        let mut all = lock(self.0);
        all.since = (all.count > 1).then(Instant::now);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(self.0).count -= 1;
    }
}
