//! The file of the acknowledgement history. It is written at once, because a worker that is killed has not
//! sent its last acknowledgements to the broker.
//!
//! A line is the key of a message whose run is beyond doubt, or a minus and a key that several messages have.
//!
//! Up to version 0.1.4, a line was the id of a task and two counts. These lines are ignored, because they do not
//! identify a message. Those versions ignore the present lines.

#![cfg_attr(not(feature = "statedb"), allow(dead_code, reason = "only a state file has a journal"))]

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use super::message_key::MessageKey;

/// The size in bytes above which the file is rewritten without forgotten messages.
const LARGE: u64 = 8 << 20;

/// A line of the file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Line {
    /// A message was acknowledged.
    Acknowledged(MessageKey),
    /// Several messages have this key.
    Twins(MessageKey),
}

/// The open file.
pub(super) struct Journal(Arc<File>);

impl Journal {
    /// Opens or creates a file, and reads its lines.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Vec<Line>)> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(2 * LARGE)))?;
        let mut text = Vec::new();
        Read::by_ref(&mut file).take(2 * LARGE).read_to_end(&mut text)?;
        // The next line must not continue one that was cut.
        if text.last().is_some_and(|byte| *byte != b'\n') {
            let _ = file.write_all(b"\n");
        }
        let lines = text.split(|byte| *byte == b'\n').filter_map(Line::parse).collect();
        Ok((Journal(Arc::new(file)), lines))
    }

    pub(super) fn file(&self) -> &Arc<File> {
        &self.0
    }

    /// Appends lines by a single write, so that those of several processes do not mix.
    pub(super) fn write(&self, lines: impl IntoIterator<Item = Line>) {
        let lines: String = lines.into_iter().map(Line::text).collect();
        if let Err(error) = (&*self.0).write_all(lines.as_bytes()) {
            tracing::debug!("an acknowledgement is not noted: {error}");
        }
    }

    pub(super) fn is_large(&self) -> bool {
        self.0.metadata().is_ok_and(|file| file.len() > LARGE)
    }

    pub(super) fn clear(&self) {
        if let Err(error) = self.0.set_len(0) {
            tracing::debug!("the noted acknowledgements are not cleared: {error}");
        }
    }
}

impl Line {
    /// The line with its end.
    pub(super) fn text(self) -> String {
        match self {
            Line::Acknowledged(key) => format!("{key}\n"),
            Line::Twins(key) => format!("-{key}\n"),
        }
    }

    /// `None` for a line of an earlier version, and for one that a full disk or a crash has cut.
    fn parse(line: &[u8]) -> Option<Self> {
        let line = str::from_utf8(line).ok()?;
        match line.strip_prefix('-') {
            Some(key) => MessageKey::parse(key).map(Line::Twins),
            None => MessageKey::parse(line).map(Line::Acknowledged),
        }
    }
}

/// The line that says that a message was acknowledged.
pub(crate) fn acknowledgement_line(key: MessageKey) -> String {
    Line::Acknowledged(key).text()
}
