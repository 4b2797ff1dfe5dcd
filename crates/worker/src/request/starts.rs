//! The early tasks that have just been acknowledged. `recovery/young.rs` takes them from here, and records them.

use std::sync::{Mutex, Weak};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::info::RequestInfo;
use crate::acks::AckProbe;
use crate::base::lock::lock;

/// The longest time that a task waits for its record to leave.
pub(crate) const RECORD_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Started {
    /// Most of these tasks end before anybody looks, and their own threads then free them.
    pub info: Weak<RequestInfo>,
    pub ack: AckProbe,
}

/// A task that runs when the sender is dropped.
pub(crate) type Waiting = (Started, oneshot::Sender<()>);

#[derive(Default)]
pub(crate) struct Starts {
    /// `None` while nobody follows them.
    lists: Mutex<Option<(Vec<Started>, Vec<Waiting>)>>,
    /// Notified of the first start after each take, and of each task that waits.
    pub(crate) changed: Notify,
}

impl Starts {
    /// Collects starts from now on, or drops them.
    pub(crate) fn follow(&self, is_followed: bool) {
        *lock(&self.lists) = is_followed.then(Default::default);
    }

    pub(super) fn add(&self, started: impl FnOnce() -> Option<Started>) {
        if let Some((running, _)) = &mut *lock(&self.lists) {
            running.extend(started());
            if running.len() == 1 {
                self.changed.notify_one();
            }
        }
    }

    /// Has a task recorded at once, and waits until its record has left.
    pub(super) async fn until_recorded(&self, started: Started) {
        let (sender, recorded) = oneshot::channel();
        match &mut *lock(&self.lists) {
            Some((_, waiting)) => waiting.push((started, sender)),
            None => return,
        }
        self.changed.notify_one();
        let _ = timeout(RECORD_TIMEOUT, recorded).await;
    }

    pub(crate) fn take_running(&self) -> Vec<Started> {
        lock(&self.lists).as_mut().map(|(running, _)| std::mem::take(running)).unwrap_or_default()
    }

    pub(crate) fn take_waiting(&self) -> Vec<Waiting> {
        lock(&self.lists).as_mut().map(|(_, waiting)| std::mem::take(waiting)).unwrap_or_default()
    }
}
