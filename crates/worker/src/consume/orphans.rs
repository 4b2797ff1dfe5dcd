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
        if acks.counts_running() {
            lock(&self.sessions).push(acks);
        }
    }

    /// The numbers of tasks that still run: those that are acknowledged, and those that are not.
    pub(super) fn count(&self) -> (usize, usize) {
        let mut sessions = lock(&self.sessions);
        sessions.retain(|acks| acks.held() + acks.running() > 0);
        sessions.iter().fold((0, 0), |(running, late), acks| (running + acks.running(), late + acks.held()))
    }
}
