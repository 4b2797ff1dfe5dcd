//! The file in which a worker notes the messages that it has acknowledged, so that after a restart it does not run them
//! again. A killed worker may not have sent its last acknowledgements, so each line is written at once, unless the disk
//! is slow.
//!
//! A line is the key (a hash) of a message whose task need not run again, or a minus and a key that several messages
//! share.
//!
//! An old file may have lines with the id of a task and two counts. They are ignored, because they identify no message.

#![cfg_attr(not(feature = "statedb"), allow(dead_code, reason = "only a state file has a journal"))]

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;

use super::message_key::MessageKey;
use crate::base::spool::{Destination, IS_TASK_THREAD, Spool};

/// The size in bytes above which the file is rewritten without forgotten messages.
const LARGE: u64 = 8 << 20;

/// Writes lines on a thread of its own, for callers that must not block on a stalled disk.
pub(super) static SPOOL: Spool = Spool::new("celeriac-acks");

#[derive(Debug, Clone, Copy)]
pub(super) enum Line {
    Acknowledged(MessageKey),
    /// Several messages have this key, so it cannot show that one of them has run.
    Twins(MessageKey),
}

pub(super) struct Journal {
    file: File,
    rewriting: Mutex<()>,
    /// Whether lines were dropped while the disk stalled.
    has_gap: AtomicBool,
}

impl Journal {
    /// Opens or creates a file, and reads its lines.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Vec<Line>)> {
        celeriac_broker::private_file::create(path);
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
        Ok((Journal { file, rewriting: Mutex::default(), has_gap: false.into() }, lines))
    }

    /// Appends a line. The order of the lines does not matter.
    pub(super) fn append(self: &Arc<Self>, line: Line) {
        // A thread that runs only tasks may block, so it writes directly.
        if IS_TASK_THREAD.get() { self.write(&line.text()) } else { SPOOL.write(self, line.text()) }
    }

    /// Whether it is too large or incomplete. This blocks until the waiting lines are written.
    pub(super) fn needs_rewrite(&self) -> bool {
        SPOOL.flush();
        self.has_gap.load(Ordering::Relaxed) || self.file.metadata().is_ok_and(|file| file.len() > LARGE)
    }

    /// Replaces the content, and blocks. `lines` is called after the file is emptied, so no line that is added
    /// meanwhile is lost.
    pub(super) fn rewrite(&self, lines: impl FnOnce() -> Vec<Line>) {
        let _rewriting = lock(&self.rewriting);
        SPOOL.drain();
        self.has_gap.store(false, Ordering::Relaxed);
        if let Err(error) = self.file.set_len(0) {
            tracing::debug!("the noted acknowledgements are not cleared: {error}");
        }
        self.write(&lines().into_iter().map(Line::text).collect::<String>());
    }
}

impl Destination for Journal {
    /// A single write, so that the lines of several threads do not mix.
    fn write(&self, text: &str) {
        if let Err(error) = (&self.file).write_all(text.as_bytes()) {
            tracing::debug!("an acknowledgement is not noted: {error}");
        }
    }

    fn dropped(&self, _: u64) {
        self.has_gap.store(true, Ordering::Relaxed);
    }
}

impl Line {
    /// The line, including its newline.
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
