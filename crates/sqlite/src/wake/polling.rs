//! Without inotify, the database thread sleeps on a condition variable, and checks the file after growing pauses. The
//! empty methods exist because `inotify.rs` needs them, and both have one interface.

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use celeriac_broker::lock::lock;

const SHORTEST: Duration = Duration::from_millis(5);
const LONGEST: Duration = Duration::from_millis(250);

/// Wakes the database thread.
#[derive(Default)]
pub(crate) struct Waker {
    is_woken: Mutex<bool>,
    condition: Condvar,
}

/// Lets the database thread sleep.
pub(crate) struct Sleeper {
    waker: Arc<Waker>,
    pause: Duration,
}

impl Waker {
    /// Call this after sending a command.
    pub(crate) fn wake(&self) {
        *lock(&self.is_woken) = true;
        self.condition.notify_one();
    }
}

impl Sleeper {
    /// The caller checks the file whenever [`sleep`](Self::sleep) returns.
    pub(crate) fn new(_database: &Path) -> io::Result<(Arc<Waker>, Self)> {
        let waker = Arc::new(Waker::default());
        Ok((waker.clone(), Sleeper { waker, pause: SHORTEST }))
    }

    /// Announces that the thread is about to sleep. Check for commands after this, and only
    /// [`sleep`](Self::sleep) if there are none.
    pub(crate) fn announce_sleep(&mut self) {}

    /// Sleeps until it is woken or the timeout has passed; with `changes`, also until it is time to check the
    /// file.
    pub(crate) fn sleep(&mut self, changes: bool, timeout: Option<Duration>) {
        let pause = changes.then_some(self.pause);
        self.pause = (self.pause * 2).min(LONGEST);
        let time = [pause, timeout].into_iter().flatten().min().unwrap_or(Duration::MAX);
        let waited =
            self.waker.condition.wait_timeout_while(lock(&self.waker.is_woken), time, |is_woken| !*is_woken);
        let (mut is_woken, _) = waited.unwrap_or_else(PoisonError::into_inner);
        *is_woken = false;
    }

    /// Discards the changes that were reported until now.
    pub(crate) fn discard_changes(&mut self) {}

    /// Call this after the thread had something to do. The next pause is short then.
    pub(crate) fn note_activity(&mut self) {
        self.pause = SHORTEST;
    }
}
