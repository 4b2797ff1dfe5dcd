//! The open sessions of a connection, each with the [`Signals`] by which the connection reaches it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;

use crate::signals::{Change, Signals};

#[derive(Default)]
pub(crate) struct SessionRegistry {
    last_id: AtomicU64,
    sessions: Mutex<HashMap<u64, Arc<Signals>>>,
}

impl SessionRegistry {
    /// Ids are never reused, since the tags of leases contain them.
    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn add(&self) -> (u64, Arc<Signals>) {
        let id = self.next_id();
        let signals = Arc::<Signals>::default();
        lock(&self.sessions).insert(id, signals.clone());
        (id, signals)
    }

    pub(crate) fn remove(&self, session: u64) {
        lock(&self.sessions).remove(&session);
    }

    pub(crate) fn get(&self, session: u64) -> Option<Arc<Signals>> {
        lock(&self.sessions).get(&session).cloned()
    }

    /// Notifies the sessions that consume one of these lists.
    pub(crate) fn lists_changed(&self, change: Change<'_>) {
        for session in lock(&self.sessions).values() {
            session.lists_changed(change);
        }
    }

    /// Whether a session has a lease whose task may be running.
    pub(crate) fn is_any_busy(&self) -> bool {
        lock(&self.sessions).values().any(|session| session.is_busy.load(Ordering::Relaxed))
    }

    pub(crate) fn all(&self) -> Vec<Arc<Signals>> {
        lock(&self.sessions).values().cloned().collect()
    }

    /// Removes all sessions, and returns them.
    pub(crate) fn take_all(&self) -> Vec<Arc<Signals>> {
        lock(&self.sessions).drain().map(|(_, session)| session).collect()
    }
}
