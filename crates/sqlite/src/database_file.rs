//! The file of a broker, and how durable its commits are.

use std::path::PathBuf;

#[derive(Debug, Clone)]
pub(crate) struct DatabaseFile {
    pub path: PathBuf,
    pub synchronous: Synchronous,
}

/// What a commit waits for (SQLite's `PRAGMA synchronous`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Synchronous {
    /// For the operating system. Commits survive the end of processes; a power failure can lose the last
    /// ones.
    Normal,
    /// For the disk if it stores a persistent message, such as a task. A power failure can undo other commits, such as
    /// acknowledgements.
    #[default]
    Sends,
    /// For the disk. Commits survive a power failure, and take much longer.
    Full,
}

impl Synchronous {
    /// The statement that comes before a transaction.
    pub(crate) fn pragma(self, has_persistent_message: bool) -> &'static str {
        match (self, has_persistent_message) {
            (Synchronous::Full, _) | (Synchronous::Sends, true) => "PRAGMA synchronous = full",
            (Synchronous::Normal, _) | (Synchronous::Sends, false) => "PRAGMA synchronous = normal",
        }
    }
}

impl DatabaseFile {
    /// The URL, for messages.
    pub(crate) fn url(&self) -> String {
        format!("sqlite:///{}", self.path.display())
    }
}
