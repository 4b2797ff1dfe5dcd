//! The [ledgers](crate::ledger) of the broker in memory, and their notes.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::time::Instant;

use super::broker::Broker;
use super::state::State;
use crate::Error;
use crate::ledger::polled::{Attempt, Candidate};
use crate::ledger::{Change, Leave, MAX_NOTES, Note};

impl State {
    pub(super) fn leave_note(&mut self, ledger: &str, note: &Note, when: Leave) {
        // A ledger has an entry in `notes` once anybody has read or left a note of it.
        if when == Leave::IfRead && !self.notes.contains_key(ledger) {
            return;
        }
        let notes = self.notes.entry(ledger.to_owned()).or_default();
        let time = notes.entry(note.text.clone()).or_insert(note.time);
        *time = note.time.max(*time);
        if notes.len() > MAX_NOTES
            && let Some(oldest) = notes.iter().min_by_key(|(_, time)| **time).map(|(text, _)| text.clone())
        {
            notes.remove(&oldest);
        }
    }

    /// The notes of a ledger, oldest first. Reading creates the entry that `Leave::IfRead` looks for.
    pub(super) fn notes_of(&mut self, ledger: &str) -> Vec<Note> {
        let notes = self.notes.entry(ledger.to_owned()).or_default().iter();
        let mut notes: Vec<_> = notes.map(|(text, time)| Note { time: *time, text: text.clone() }).collect();
        notes.sort_by(|one, other| (one.time, &one.text).cmp(&(other.time, &other.text)));
        notes
    }

    /// Removes these notes, except those that were left again with a later time.
    pub(super) fn remove_notes(&mut self, ledger: &str, removed: &[Note]) {
        let Some(notes) = self.notes.get_mut(ledger) else { return };
        for note in removed {
            if notes.get(&note.text) == Some(&note.time) {
                notes.remove(&note.text);
            }
        }
    }
}

/// One contender for the ledger `name`, identified by its `token`. `State::ledger` returns the lease and the rows.
pub(super) struct MemoryCandidate {
    pub broker: Arc<Broker>,
    pub connection: u64,
    pub name: String,
    pub token: String,
}

impl MemoryCandidate {
    /// Calls `act` with the locked state, and the current time in milliseconds since the first use of any ledger.
    fn with<T>(&self, act: impl FnOnce(&mut State, i64) -> Result<T, Error>) -> Result<T, Error> {
        let mut state = self.broker.lock();
        state.check(self.connection)?;
        let now = state.epoch.get_or_insert_with(Instant::now).elapsed().as_millis();
        act(&mut state, i64::try_from(now).unwrap_or(i64::MAX))
    }
}

#[async_trait]
impl Candidate for MemoryCandidate {
    async fn take(&self) -> Result<Attempt, Error> {
        self.with(|state, now| {
            let (lease, rows) = state.ledger(&self.name);
            Ok(match lease.take(&self.token, now) {
                Attempt::Taken(_) => Attempt::Taken(rows.clone()),
                waiting => waiting,
            })
        })
    }

    async fn renew(&self) -> Result<bool, Error> {
        self.with(|state, now| state.ledger(&self.name).0.renew(&self.token, now))
    }

    async fn commit(&self, mut change: Change) -> Result<(), Error> {
        self.with(|state, _| {
            state.ledger(&self.name).0.check(&self.token)?;
            if let Some((address, message)) = change.message.take() {
                state.publish(&address, message)?;
            }
            change.apply(&mut state.ledger(&self.name).1);
            Ok(())
        })
    }

    async fn leave(&self) -> Result<(), Error> {
        self.with(|state, _| {
            state.ledger(&self.name).0.leave(&self.token);
            Ok(())
        })
    }
}
