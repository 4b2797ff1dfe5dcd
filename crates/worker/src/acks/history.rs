//! The last acknowledgements of this worker, in case the broker has lost them.
//!
//! An acknowledgement is lost when the connection breaks, or when the broker is killed before it has written
//! it to disk. The broker then delivers the message again, marked as redelivered, although its task has run.
//!
//! A redelivered task is skipped only if an acknowledged message had the same [`MessageKey`] (a hash of its content),
//! that acknowledgement may be lost, and no *twin* was seen: a second message with that key. In any doubt, it runs.
//! A key is `Acknowledged` if the current connection has acknowledged it, and `Unconfirmed` if a lost one has.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;

use super::change_log::{Change, ChangeLog, Known};
use super::journal::{Journal, Line};
use super::message_key::MessageKey;

#[derive(Default)]
pub(crate) struct AckHistory {
    log: Mutex<ChangeLog>,
    /// The file that outlives this process.
    journal: Option<Arc<Journal>>,
    /// The number of connections so far.
    connection: AtomicU32,
}

impl AckHistory {
    /// Opens the file of an earlier worker and continues it.
    #[cfg(feature = "statedb")]
    pub(crate) fn open(path: &std::path::Path) -> std::io::Result<Self> {
        let (journal, lines) = Journal::open(path)?;
        let mut log = ChangeLog::default();
        for line in lines {
            match line {
                Line::Twins(key) => log.push(key, Change::Twin),
                // Earlier versions wrote an early acknowledgement twice.
                Line::Acknowledged(key) if log.find(key) == Some(Known::Unconfirmed) => {}
                Line::Acknowledged(key) => log.push(key, Change::Acknowledged { is_lost: true }),
            }
        }
        Ok(AckHistory { log: Mutex::new(log), journal: Some(journal.into()), ..AckHistory::default() })
    }

    /// Adds an acknowledged message; `is_lost` says that its connection was lost by then.
    pub(crate) fn add(&self, key: MessageKey, is_lost: bool) {
        lock(&self.log).push(key, Change::Acknowledged { is_lost });
        self.write(Line::Acknowledged(key));
    }

    /// Adds that several messages have this key. None of them is taken for one that has run.
    pub(crate) fn add_twins(&self, key: MessageKey) {
        lock(&self.log).push(key, Change::Twin);
        self.write(Line::Twins(key));
    }

    /// Appends a line to the file, if there is one. The caller must not hold the lock of `log`, because a disk may
    /// stall.
    fn write(&self, line: Line) {
        if let Some(journal) = &self.journal {
            journal.append(line);
        }
    }

    /// Starts a new connection: messages that were acknowledged earlier may be delivered again.
    pub(crate) fn reconnected(&self) {
        self.connection.fetch_add(1, Ordering::Relaxed);
        lock(&self.log).reconnected();
    }

    pub(crate) fn connection(&self) -> u32 {
        self.connection.load(Ordering::Relaxed)
    }

    /// Adds a message that is delivered for the first time. If its key is known already, it is a twin.
    pub(crate) fn delivered(&self, key: MessageKey) {
        let mut log = lock(&self.log);
        // The file has to learn of a twin at once. Without a file, the log finds twins at its next lookup.
        let is_twin = self.journal.is_some() && log.find(key).is_some();
        log.push(key, Change::Delivered);
        drop(log);
        if is_twin {
            self.write(Line::Twins(key));
        }
    }

    /// Forgets a message that may come again without being marked as redelivered.
    pub(crate) fn returned(&self, key: MessageKey) {
        lock(&self.log).push(key, Change::Returned);
    }

    /// Adds a redelivered message. Returns whether its task has run, in which case the caller acknowledges it again.
    pub(crate) fn redelivered(&self, key: MessageKey) -> bool {
        let known = lock(&self.log).find(key);
        match known {
            // The lost acknowledgement explains only this delivery, so the caller's new one replaces it.
            Some(Known::Unconfirmed) => self.add(key, /* is_lost */ false),
            // The current connection has acknowledged this key, so this delivery is another message.
            Some(Known::Acknowledged) => self.add_twins(key),
            Some(Known::Delivered | Known::Twins) | None => {}
        }
        known == Some(Known::Unconfirmed)
    }

    /// Whether several messages with this key were seen.
    pub(crate) fn has_twins(&self, key: MessageKey) -> bool {
        lock(&self.log).find(key) == Some(Known::Twins)
    }

    /// Rewrites the file from memory if it is too large, or has missed lines while the disk stalled. This blocks.
    #[cfg(feature = "statedb")]
    pub(crate) fn trim(&self) {
        if self.journal.as_deref().is_some_and(Journal::needs_rewrite) {
            self.rewrite(/* with_current_connection */ true);
        }
    }

    /// Removes the acknowledgements of the current connection from the file, after it was closed without a fault. The
    /// broker has them, so a message with such a key that reaches the next worker is another call. This blocks.
    pub(crate) fn confirm(&self) {
        self.rewrite(/* with_current_connection */ false);
    }

    fn rewrite(&self, with_current_connection: bool) {
        let Some(journal) = &self.journal else { return };
        let line = |(key, known)| match known {
            Known::Delivered => None,
            Known::Acknowledged => with_current_connection.then_some(Line::Acknowledged(key)),
            Known::Unconfirmed => Some(Line::Acknowledged(key)),
            Known::Twins => Some(Line::Twins(key)),
        };
        journal.rewrite(|| lock(&self.log).all().filter_map(line).collect());
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::path::PathBuf;

    use uuid::Uuid;

    use super::*;
    use crate::acks::journal::SPOOL;

    fn keys<const N: usize>() -> [MessageKey; N] {
        std::array::from_fn(|_| MessageKey::random())
    }

    fn new_path() -> PathBuf {
        std::env::temp_dir().join(format!("celeriac-{}", Uuid::new_v4()))
    }

    #[test]
    fn only_acknowledgements_that_may_be_lost_count() {
        let (history, [earlier, current, late, other]) = (AckHistory::default(), keys());
        history.add(earlier, false);
        history.reconnected();
        history.add(current, false);
        history.add(late, true);
        assert!(history.redelivered(earlier));
        assert!(history.redelivered(late), "its connection was lost before");
        assert!(!history.redelivered(current), "the broker has the acknowledgement");
        assert!(!history.redelivered(other));
    }

    #[test]
    fn a_lost_acknowledgement_explains_one_delivery_for_each_connection() {
        let (history, [key]) = (AckHistory::default(), keys());
        history.add(key, true);
        assert!(history.redelivered(key));
        history.reconnected();
        assert!(history.redelivered(key) && !history.redelivered(key));
        history.reconnected();
        assert!(!history.redelivered(key));
    }

    #[test]
    fn twins_run_whichever_was_acknowledged_and_when() {
        let (history, [together, in_turn]) = (AckHistory::default(), keys());
        [together, together, in_turn].into_iter().for_each(|key| history.delivered(key));
        [together, in_turn].into_iter().for_each(|key| history.add(key, false));
        history.delivered(in_turn);
        history.reconnected();
        assert!(!history.redelivered(together) && !history.redelivered(in_turn));
    }

    fn append(path: &std::path::Path, bytes: &[u8]) {
        std::fs::File::options().append(true).open(path).unwrap().write_all(bytes).unwrap();
    }

    #[test]
    fn the_next_worker_continues_the_file() {
        let (path, [old, twins, begun, cut, last]) = (new_path(), keys());
        let first = AckHistory::open(&path).unwrap();
        [old, twins, twins].into_iter().for_each(|key| first.delivered(key));
        first.add(old, false);
        SPOOL.flush();
        // Lines of another process, and one that a crash has cut.
        let lines = format!("{twins}\n{begun}\n{cut}");
        append(&path, &lines.as_bytes()[..lines.len() - 1]);
        AckHistory::open(&path).unwrap().add(last, false);
        SPOOL.flush();
        let next = AckHistory::open(&path).unwrap();
        let have_run = [old, twins, begun, cut, last].map(|key| next.redelivered(key));
        assert_eq!(have_run, [true, false, true, false, true]);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn confirmed_acknowledgements_leave_the_file() {
        let (path, [earlier, current]) = (new_path(), keys());
        let first = AckHistory::open(&path).unwrap();
        first.add(earlier, false);
        first.reconnected();
        first.add(current, false);
        first.confirm();
        let next = AckHistory::open(&path).unwrap();
        assert!(next.redelivered(earlier) && !next.redelivered(current));
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn the_size_of_the_file_is_limited() {
        let (path, [key, twins]) = (new_path(), keys());
        let history = AckHistory::open(&path).unwrap();
        append(&path, &vec![b'\n'; 9 << 20]);
        history.add(key, false);
        history.add_twins(twins);
        history.add(twins, false);
        history.trim();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{key}\n-{twins}\n"));
        std::fs::remove_file(path).unwrap();
    }
}
