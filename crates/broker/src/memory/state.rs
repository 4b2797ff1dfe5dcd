//! All that the broker in memory knows, and how its connections begin and end.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::Instant;

use super::queue_state::QueueState;
use super::session_state::SessionState;
use crate::ledger::Rows;
use crate::ledger::polled::Lease;
use crate::{Binding, Error, Exchange};

#[derive(Default)]
pub(super) struct State {
    pub exchanges: HashMap<String, Exchange>,
    /// By the name of the exchange.
    pub bindings: HashMap<String, Vec<Binding>>,
    pub queues: HashMap<Arc<str>, QueueState>,
    /// The consumers, by their ids. Each belongs to a connection, and consumes any number of queues.
    pub sessions: HashMap<u64, SessionState>,
    ledgers: HashMap<String, (Lease, Rows)>,
    /// The times of each ledger's notes, by their texts.
    pub notes: HashMap<String, HashMap<String, i64>>,
    /// The zero of the clock by which the leases of ledgers expire.
    pub epoch: Option<Instant>,
    /// Tells each open connection why it has ended.
    connections: HashMap<u64, watch::Sender<Option<Error>>>,
    /// When the next message or queue expires.
    pub timer: watch::Sender<Option<Instant>>,
    last_id: u64,
    /// Whether connections are refused.
    pub down: bool,
    /// Whether the prefetch limit of a session applies to each of its consumers instead.
    pub counts_by_queue: bool,
}

impl State {
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn ledger(&mut self, name: &str) -> &mut (Lease, Rows) {
        self.ledgers.entry(name.to_owned()).or_default()
    }

    pub(super) fn connect(&mut self) -> (u64, watch::Receiver<Option<Error>>) {
        let id = self.next_id();
        let (sender, receiver) = watch::channel(None);
        self.connections.insert(id, sender);
        (id, receiver)
    }

    /// Ends a connection. Its sessions requeue what they hold, and its exclusive queues are deleted. With `lost`,
    /// the sessions receive the reason as an event.
    pub(super) fn disconnect(&mut self, connection: u64, reason: Error, lost: bool) {
        let Some(sender) = self.connections.remove(&connection) else { return };
        let own = self.sessions.iter().filter(|(_, session)| session.connection == connection);
        let mut sessions: Vec<u64> = own.map(|(id, _)| *id).collect();
        sessions.sort_unstable();
        for session in sessions {
            self.close_session(session, lost.then(|| reason.clone()));
        }
        let exclusive = |queue: &QueueState| queue.owner == Some(connection);
        let gone: Vec<_> =
            self.queues.iter().filter(|(_, queue)| exclusive(queue)).map(|(name, _)| name.clone()).collect();
        for queue in gone {
            self.delete_queue(&queue);
        }
        sender.send_replace(Some(reason));
    }

    /// Ends every connection, as when the broker is lost.
    pub(super) fn sever(&mut self, reason: &str) {
        let mut connections: Vec<u64> = self.connections.keys().copied().collect();
        connections.sort_unstable();
        for connection in connections {
            self.disconnect(connection, Error::Lost(reason.to_owned()), /* lost */ true);
        }
    }

    pub(super) fn check(&self, connection: u64) -> Result<(), Error> {
        match self.connections.contains_key(&connection) {
            true => Ok(()),
            false => Err(Error::Lost("the connection is closed".to_owned())),
        }
    }
}

pub(super) fn refused(queue: &str) -> Error {
    Error::AccessRefused {
        broker: "memory:".to_owned(),
        reason: format!("queue {queue} is in exclusive use by another connection"),
    }
}
