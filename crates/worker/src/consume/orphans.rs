//! Tasks that still run after their connection was lost: their slots are not free for other tasks.

use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::acks::SessionAcks;
use crate::base::lock::lock;

/// The lost sessions whose tasks still run, if running tasks keep their slots there.
#[derive(Default)]
pub(super) struct OrphanedTasks {
    sessions: Mutex<Vec<Arc<SessionAcks>>>,
    /// Notified when one of the tasks ends.
    pub(super) freed: Arc<Notify>,
}

impl OrphanedTasks {
    /// Adds a lost session.
    pub(super) fn add(&self, acks: Arc<SessionAcks>) {
        if acks.keeps_slots() {
            lock(&self.sessions).push(acks);
        }
    }

    /// The number of tasks that still run.
    pub(super) fn count(&self) -> usize {
        let mut sessions = lock(&self.sessions);
        sessions.retain(|acks| acks.held() > 0);
        sessions.iter().map(|acks| acks.held()).sum()
    }
}
