//! Records which messages were lately delivered and acknowledged, so that a redelivery can be recognized. A message's
//! *key* is a hash of its content, and a *twin* is another message with the same key.
//!
//! Every task adds two changes, but only redelivered messages are looked up. So the changes are a list, and the index
//! is updated only at a lookup: an update for each task would cost several cache misses.

use std::collections::{HashMap, VecDeque};

use super::message_key::MessageKey;

/// The number of remembered changes: two (delivery and acknowledgement) for each acknowledgement that RabbitMQ may not
/// have written to disk yet (`queue_index_max_journal_entries`).
const CAPACITY: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// It is back in its queue as if it had never been delivered.
    Returned,
    /// It was delivered for the first time. If its key is known, it has a twin.
    Delivered,
    /// It was acknowledged; `is_lost` says that its connection was lost by then.
    Acknowledged { is_lost: bool },
    /// Several messages have its key.
    Twin,
}

/// What is known of the messages with one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Known {
    /// One was delivered, and is not acknowledged.
    Delivered,
    /// One was acknowledged by the current connection.
    Acknowledged,
    /// One was acknowledged, but the broker may not know.
    Unconfirmed,
    /// There are several, which cannot be told apart.
    Twins,
}

/// The last changes, oldest first. They are numbered consecutively, and keep their numbers when old ones are dropped.
#[derive(Default)]
pub(super) struct ChangeLog {
    changes: VecDeque<(MessageKey, Change)>,
    /// The number of the first remembered change.
    first: u64,
    /// The number of the first change of the current connection.
    connected: u64,
    /// The number of the last change of each key, among those before `indexed`.
    index: HashMap<MessageKey, u64>,
    indexed: u64,
}

impl ChangeLog {
    fn next(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    pub(super) fn push(&mut self, key: MessageKey, change: Change) {
        if self.changes.len() == CAPACITY {
            self.changes.pop_front();
            self.first += 1;
        }
        self.changes.push_back((key, change));
    }

    pub(super) fn reconnected(&mut self) {
        self.connected = self.next();
    }

    pub(super) fn find(&mut self, key: MessageKey) -> Option<Known> {
        self.update_index();
        self.known_at(*self.index.get(&key)?)
    }

    /// What is known of all keys, oldest first.
    pub(super) fn all(&mut self) -> impl Iterator<Item = (MessageKey, Known)> {
        self.update_index();
        let numbered = (self.first..).zip(&self.changes);
        let last = numbered.filter(|(number, (key, _))| self.index.get(key) == Some(number));
        last.filter_map(|(number, (key, _))| Some((*key, self.known_at(number)?)))
    }

    fn known_at(&self, number: u64) -> Option<Known> {
        let (_, change) = self.changes.get(usize::try_from(number.checked_sub(self.first)?).ok()?)?;
        Some(match change {
            Change::Delivered => Known::Delivered,
            Change::Acknowledged { is_lost } if *is_lost || number < self.connected => Known::Unconfirmed,
            Change::Acknowledged { .. } => Known::Acknowledged,
            Change::Twin => Known::Twins,
            Change::Returned => return None,
        })
    }

    fn update_index(&mut self) {
        // Forgotten messages leave the index when it is built anew.
        if self.indexed < self.first || self.index.len() > 2 * CAPACITY {
            self.index.clear();
            self.indexed = self.first;
        }
        let first_new = usize::try_from(self.indexed - self.first).unwrap_or(usize::MAX);
        for (number, position) in (self.indexed..).zip(first_new..self.changes.len()) {
            let (key, change) = self.changes[position];
            let Some(earlier) = self.index.insert(key, number) else { continue };
            // A first delivery of a known key is a twin. Twins stay twins, whichever of them is acknowledged.
            if self
                .known_at(earlier)
                .is_some_and(|known| change == Change::Delivered || known == Known::Twins)
            {
                self.changes[position].1 = Change::Twin;
            }
        }
        self.indexed = self.next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACKNOWLEDGED: Change = Change::Acknowledged { is_lost: false };

    #[test]
    fn the_oldest_changes_are_forgotten() {
        let mut log = ChangeLog::default();
        let keys: Vec<_> = (0..=CAPACITY).map(|_| MessageKey::random()).collect();
        for _ in 0..3 {
            keys.iter().for_each(|key| log.push(*key, ACKNOWLEDGED));
        }
        let mut knows = |key: &MessageKey| log.find(*key).is_some();
        assert!(!knows(&keys[0]) && keys[1..].iter().all(&mut knows));
        assert_eq!(log.index.len(), CAPACITY);
    }

    #[test]
    fn the_index_follows_the_changes_and_stays_small() {
        let (mut log, first) = (ChangeLog::default(), MessageKey::random());
        log.push(first, ACKNOWLEDGED);
        assert_eq!(log.find(first), Some(Known::Acknowledged));
        log.reconnected();
        assert_eq!(log.find(first), Some(Known::Unconfirmed));
        log.push(first, Change::Delivered);
        log.push(first, ACKNOWLEDGED);
        assert_eq!(log.find(first), Some(Known::Twins));
        for _ in 0..4 * CAPACITY {
            let key = MessageKey::random();
            log.push(key, ACKNOWLEDGED);
            assert!(log.find(key).is_some());
        }
        assert!(log.index.len() <= 2 * CAPACITY + 1);
    }
}
