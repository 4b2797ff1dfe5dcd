//! The messages in the queue of a ledger, and the rows that follow from them.
//!
//! The *rows* are the keys and values of the ledger's table. They are stored as a *log*: a snapshot, and changes after
//! it.

use celeriac_broker::ledger::{Change, Rows};
use serde::{Deserialize, Serialize};

/// The body of a message, as JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entry {
    Part(Part),
    /// A process with this id waits for the ledger.
    Knock(String),
    /// The process with this id has read all earlier messages once it receives this one.
    Marker(String),
}

/// A snapshot, or the changes of one commit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Part {
    /// The term of its holder, and its number in that term. Each holder begins a new term, because the last part of a
    /// dead holder may arrive after parts of the next one.
    position: (u64, u64),
    /// Whether it replaces all rows.
    pub is_snapshot: bool,
    /// `None` deletes a row.
    rows: Vec<(String, Option<String>)>,
}

/// The current rows, and the position of the last part that this holder has written.
#[derive(Debug, Default)]
pub(super) struct Log {
    rows: Rows,
    position: (u64, u64),
}

impl Log {
    /// Rebuilds the rows from the parts of earlier holders, given in any order, and begins a new term.
    pub(super) fn replay(mut parts: Vec<Part>) -> Self {
        parts.sort_by_key(|part| part.position);
        let mut log = Log::default();
        for Part { position: (term, _), is_snapshot, rows } in parts {
            if is_snapshot {
                log.rows.clear();
            }
            rows.into_iter().for_each(|(key, value)| Change::new(key, value).apply(&mut log.rows));
            log.position = (term.saturating_add(1), 0);
        }
        log
    }

    pub(super) fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Applies changes to the rows, and returns the entry that records them.
    pub(super) fn append(&mut self, changes: Vec<Change>) -> Entry {
        let rows = changes.iter().map(|change| (change.key.clone(), change.value.clone())).collect();
        changes.into_iter().for_each(|change| change.apply(&mut self.rows));
        self.part(false, rows)
    }

    pub(super) fn snapshot(&mut self) -> Entry {
        let rows = self.rows.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
        self.part(true, rows)
    }

    fn part(&mut self, is_snapshot: bool, rows: Vec<(String, Option<String>)>) -> Entry {
        self.position.1 += 1;
        Entry::Part(Part { position: self.position, is_snapshot, rows })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(entry: Entry) -> Part {
        let Entry::Part(part) = entry else { panic!("{entry:?}") };
        part
    }

    fn set(log: &mut Log, key: &str, value: Option<&str>) -> Part {
        part(log.append(vec![Change::new(key, value.map(str::to_owned))]))
    }

    #[test]
    fn a_late_snapshot_of_a_dead_holder_undoes_nothing() {
        let mut first = Log::default();
        let read = vec![set(&mut first, "a", Some("1")), set(&mut first, "b", Some("1"))];
        let late = part(first.snapshot());
        let mut second = Log::replay(read.clone());
        let after = vec![set(&mut second, "a", Some("2")), set(&mut second, "b", None), late];
        assert_eq!(Log::replay([read, after].concat()).rows, Rows::from([("a".into(), "2".into())]));
    }
}
