//! Messages that are delivered again while their task still runs.

use std::sync::Mutex;

use super::handle::AckHandle;
use crate::base::lock::lock;

/// The handle of the second delivery of a task's message. It is settled together with the first one, whose
/// connection is lost.
pub(crate) struct Redelivered(Mutex<State>);

/// `connection` is the one that has delivered the message last.
enum State {
    Open { connection: u32 },
    Held { connection: u32, handle: AckHandle },
    Settled,
}

impl Redelivered {
    /// For a message that this connection has delivered.
    pub(crate) fn new(connection: u32) -> Self {
        Redelivered(Mutex::new(State::Open { connection }))
    }

    /// Whether this connection has delivered the message, and it is not settled.
    pub(crate) fn is_open_on(&self, current: u32) -> bool {
        match *lock(&self.0) {
            State::Open { connection } | State::Held { connection, .. } => connection == current,
            State::Settled => false,
        }
    }

    /// Keeps a handle of a later connection until the task is settled. Returns it if the task is settled already.
    pub(crate) fn hold(&self, handle: AckHandle, connection: u32) -> Result<(), AckHandle> {
        let mut state = lock(&self.0);
        if matches!(*state, State::Settled) {
            return Err(handle);
        }
        *state = State::Held { connection, handle };
        Ok(())
    }

    /// Whether there is a second handle.
    pub(crate) fn is_held(&self) -> bool {
        matches!(*lock(&self.0), State::Held { .. })
    }

    /// Marks the task as settled, and returns the second handle, which the caller settles in the same way.
    pub(crate) fn settle(&self) -> Option<AckHandle> {
        let mut state = lock(&self.0);
        match std::mem::replace(&mut *state, State::Settled) {
            State::Held { handle, .. } => Some(handle),
            State::Open { .. } | State::Settled => None,
        }
    }
}
