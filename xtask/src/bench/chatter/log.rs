//! What workers have logged, Python's and ours: `[2026-11-21 05:14:32,123: INFO/MainProcess] missed heartbeat from w1@bench`.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

/// A log file, of which each line is read once. A thousand workers may log a million lines.
#[derive(Debug)]
pub struct Log {
    pub path: PathBuf,
    position: u64,
}

/// What a line says.
#[derive(Debug, PartialEq)]
pub enum Entry<'a> {
    Ready,
    /// The worker with this number is lost.
    Lost(usize),
    /// The worker leads in this term.
    Leads(&'a str),
    /// It follows another in this term.
    Follows(&'a str),
    Disconnected,
    /// It has connected, or it mingles.
    Joins,
    /// The witness's answer: `3 members, digest 00f1e2d3c4b5a697`.
    Knows(&'a str),
    Succeeded,
    Discarded,
    /// An election is decided, and this worker has won it or not.
    Elected(bool),
}

impl Log {
    pub fn new(path: PathBuf) -> Self {
        Self { path, position: 0 }
    }

    /// The complete lines that are new since the last call.
    pub fn read(&mut self) -> String {
        let mut bytes = Vec::new();
        if fs::metadata(&self.path).is_ok_and(|file| file.len() > self.position)
            && let Ok(mut file) = File::open(&self.path)
        {
            let _ = file.seek(SeekFrom::Start(self.position)).and_then(|_| file.read_to_end(&mut bytes));
        }
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
        self.position += bytes.len() as u64;
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// What a line says, if that is of interest.
pub fn entry(line: &str) -> Option<Entry<'_>> {
    let text = line.strip_prefix('[')?.split_once(']')?.1.trim_start();
    let term = || text.rsplit_once("(term ").map(|(_, term)| term.trim_end_matches(')'));
    if let Some(name) = text.strip_prefix("missed heartbeat from w") {
        return name.split_once('@')?.0.parse().ok().map(Entry::Lost);
    }
    if let Some(known) = text.strip_prefix("knows of ") {
        return Some(Entry::Knows(known));
    }
    Some(match text {
        _ if text.starts_with("Task ") => text.contains("] succeeded in ").then_some(Entry::Succeeded)?,
        _ if text.starts_with("gossip: leading ") => Entry::Leads(term()?),
        _ if text.starts_with("gossip: following ") => Entry::Follows(term()?),
        _ if text.starts_with("consumer: Connection to broker lost") => Entry::Disconnected,
        _ if text.starts_with("Connected to ") || text.starts_with("mingle: ") => Entry::Joins,
        _ if text.starts_with("Discarding revoked task") => Entry::Discarded,
        _ if text.starts_with("I won the election ") => Entry::Elected(true),
        _ if text.ends_with(" elected for 'bench'") => Entry::Elected(false),
        _ => text.ends_with(" ready.").then_some(Entry::Ready)?,
    })
}

/// Now, in seconds since 1970.
pub fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// When a line was logged, in seconds since 1970. Its time must be UTC.
pub fn time(line: &str) -> Option<f64> {
    let parts = line.get(1..24)?.split(['-', ' ', ':', ',']);
    let numbers: Option<Vec<i64>> = parts.map(|part| part.parse().ok()).collect();
    let &[year, month, day, hour, minute, second, milli] = numbers?.as_slice() else { return None };
    // Days since 1970, with years that begin in March so that the leap day comes last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some((((days * 24 + hour) * 60 + minute) * 60 + second) as f64 + milli as f64 / 1e3)
}

#[cfg(test)]
mod tests {
    use celeriac_testkit::TempDir;

    use super::{Entry, Log, entry, time};

    #[test]
    fn times_are_seconds_since_1970() {
        assert_eq!(time("[1970-01-02 00:00:01,250: INFO/MainProcess] w1 ready."), Some(86_401.25));
        assert_eq!(time("[2026-11-21 05:14:32,123: INFO/MainProcess] x [y] z"), Some(1_795_238_072.123));
        assert_eq!(time("-- banner"), None);
    }

    #[test]
    fn lines_are_told_apart() {
        for (text, expected) in [
            ("missed heartbeat from w12@bench", Some(Entry::Lost(12))),
            ("gossip: following w1@bench (term 7)", Some(Entry::Follows("7"))),
            ("gossip: leading (term 7)", Some(Entry::Leads("7"))),
            ("Task tasks.noop[a] succeeded in 0.1s: None", Some(Entry::Succeeded)),
            ("Task tasks.noop[a] received", None),
            ("w1@bench ready.", Some(Entry::Ready)),
        ] {
            assert_eq!(entry(&format!("[1970-01-01 00:00:00,500: INFO/MainProcess] {text}")), expected);
        }
    }

    #[test]
    fn a_line_is_read_once_and_only_when_it_is_complete() {
        let folder = TempDir::new();
        let mut log = Log::new(folder.write("log", "one\ntw"));
        assert_eq!([log.read(), log.read()], ["one\n", ""]);
        folder.write("log", "one\ntwo\n");
        assert_eq!(log.read(), "two\n");
    }
}
