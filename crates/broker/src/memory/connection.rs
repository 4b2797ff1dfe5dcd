//! The connections of the broker in memory, and their sessions, which consume queues. Each call locks the broker, and
//! changes its state.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_protocol::Message;
use tokio::sync::{mpsc, watch};

use super::broker::Broker;
use super::ledger::MemoryCandidate;
use super::session_state::{SessionState, session_closed};
use super::state::State;
use crate::ledger::{Leave, Ledger, Note, Purpose, Rows, polled};
use crate::parts::Notes;
use crate::{
    Address, Binding, Connection, Error, Inbox, Prefetch, Published, QueueLoad, Session, Settlement,
    Subscription, Topology,
};

/// A connection; dropping it closes it.
pub(super) struct MemoryConnection {
    broker: Arc<Broker>,
    id: u64,
    closed: watch::Receiver<Option<Error>>,
}

/// A session; dropping it closes it.
struct MemorySession {
    broker: Arc<Broker>,
    id: u64,
}

impl MemoryConnection {
    pub(super) fn open(broker: &Arc<Broker>, url: impl Fn() -> String) -> Result<Arc<dyn Connection>, Error> {
        let broker = broker.clone();
        let (id, closed) = {
            let mut state = broker.lock();
            if state.down {
                return Err(Error::Connect { broker: url(), reason: "the broker is down".to_owned() });
            }
            state.connect()
        };
        tokio::spawn(broker.clone().run_timer(closed.clone()));
        Ok(Arc::new(MemoryConnection { broker, id, closed }))
    }

    /// Runs `act` on the locked state, unless this connection has ended.
    fn with<T>(&self, act: impl FnOnce(&mut State) -> Result<T, Error>) -> Result<T, Error> {
        let mut state = self.broker.lock();
        state.check(self.id)?;
        act(&mut state)
    }

    fn disconnect(&self) {
        // `false`, because sessions get no event about a close that the client has asked for.
        self.broker.lock().disconnect(self.id, Error::Lost("closed by the client".to_owned()), false);
    }
}

#[async_trait]
impl Connection for MemoryConnection {
    async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        self.with(|state| state.declare(self.id, topology))
    }

    async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        self.with(|state| state.publish(address, message))
    }

    async fn open_session(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        let (sender, inbox) = mpsc::unbounded_channel();
        let id = self.with(|state| {
            let (id, prefetch) = (state.next_id(), state.effective_prefetch(prefetch));
            state.sessions.insert(id, SessionState::new(self.id, prefetch, sender));
            Ok(id)
        })?;
        Ok((Arc::new(MemorySession { broker: self.broker.clone(), id }), inbox))
    }

    async fn queue_len(&self, queue: &str) -> Result<u64, Error> {
        Ok(self.queue_load(queue).await?.messages)
    }

    async fn queue_load(&self, queue: &str) -> Result<QueueLoad, Error> {
        self.with(|state| match state.queues.get(queue) {
            Some(found) => Ok(QueueLoad { messages: found.len() as u64, consumers: found.consumers.len() }),
            None => Err(Error::NotFound(format!("queue {queue}"))),
        })
    }

    async fn purge(&self, queue: &str) -> Result<u64, Error> {
        self.with(|state| match state.queues.get_mut(queue) {
            Some(found) => Ok(found.purge() as u64),
            None => Err(Error::NotFound(format!("queue {queue}"))),
        })
    }

    async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        self.with(|state| {
            state.delete_queue(queue);
            Ok(())
        })
    }

    async fn bindings(&self) -> Result<Vec<Binding>, Error> {
        self.with(|state| Ok(state.bindings()))
    }

    /// Polls for a ledger's lease under a unique token, and returns the ledger with its keys and values.
    async fn hold_or_wait(
        &self,
        name: &str,
        purpose: Purpose,
        waiting: &(dyn Fn() + Send + Sync),
    ) -> Result<(Box<dyn Ledger>, Rows), Error> {
        let token = self.broker.lock().next_id().to_string();
        let (broker, name) = (self.broker.clone(), name.to_owned());
        polled::hold_or_wait(MemoryCandidate { broker, connection: self.id, name, token }, purpose, waiting)
            .await
    }

    async fn peek(&self, name: &str) -> Result<Option<Rows>, Error> {
        self.with(|state| {
            let (_lease, rows) = state.ledger(name);
            Ok(Some(rows.clone()))
        })
    }

    fn ledger_notes(&self) -> Option<&dyn Notes> {
        Some(self)
    }

    async fn closed(&self) -> Error {
        let mut closed = self.closed.clone();
        let reason = closed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(session_closed)
    }

    async fn close(&self) {
        self.disconnect();
    }
}

#[async_trait]
impl Notes for MemoryConnection {
    async fn leave_note(&self, ledger: &str, note: &Note, when: Leave) -> Result<(), Error> {
        self.with(|state| {
            state.leave_note(ledger, note, when);
            Ok(())
        })
    }

    async fn notes(&self, ledger: &str) -> Result<Vec<Note>, Error> {
        self.with(|state| Ok(state.notes_of(ledger)))
    }

    async fn remove_notes(&self, ledger: &str, notes: &[Note]) -> Result<(), Error> {
        self.with(|state| {
            state.remove_notes(ledger, notes);
            Ok(())
        })
    }
}

impl Drop for MemoryConnection {
    fn drop(&mut self) {
        self.disconnect();
    }
}

#[async_trait]
impl Session for MemorySession {
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error> {
        self.broker.lock().subscribe(self.id, subscription)
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        self.broker.lock().unsubscribe(self.id, queue)
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        let mut broker = self.broker.lock();
        let prefetch = broker.effective_prefetch(prefetch);
        broker.set_prefetch(self.id, prefetch)
    }

    /// Changes the prefetch limit and settles under one lock, so that freed places refill only up to the new limit.
    async fn settle_within(&self, settlements: &[Settlement], limit: Prefetch) -> Result<(), Error> {
        let mut broker = self.broker.lock();
        broker.set_prefetch(self.id, limit)?;
        broker.settle(self.id, settlements)
    }

    fn counts_by_queue(&self) -> bool {
        self.broker.lock().counts_by_queue
    }

    async fn exempt_from_prefetch(&self, changes: &[(Arc<str>, isize)]) -> Result<bool, Error> {
        self.broker.lock().exempt(self.id, changes).map(|()| true)
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        self.broker.lock().settle(self.id, settlements)
    }

    async fn close(&self) {
        self.broker.lock().close_session(self.id, /* lost */ None);
    }
}

impl Drop for MemorySession {
    fn drop(&mut self) {
        self.broker.lock().close_session(self.id, /* lost */ None);
    }
}
