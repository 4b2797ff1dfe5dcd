//! A worker's output goes through a pipe, as in a container, so that its reader can stall.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use celeriac_testkit::{Process, Signal};

use crate::cargo::succeeds;
use crate::chaos::history::sleep;

pub struct LogPipe {
    path: PathBuf,
    reader: Process,
}

impl LogPipe {
    pub fn open(path: PathBuf) -> Self {
        assert!(succeeds(Command::new("mkfifo").arg(&path)), "mkfifo {}", path.display());
        LogPipe { reader: Process::start(Command::new("cat").arg(&path)), path }
    }

    /// The start of a command line that becomes the rest of it, with all output in the pipe.
    pub fn writer(&self) -> [&OsStr; 4] {
        ["sh".as_ref(), "-c".as_ref(), r#"exec "$@" >"$0" 2>&1"#.as_ref(), self.path.as_ref()]
    }

    /// Stops the reader, and fills the pipe with empty lines, so that the very next write blocks.
    pub fn stall(&self, seconds: f64) {
        self.reader.signal(Signal::STOP);
        let filler = Process::start(Command::new("env").args(self.writer()).args(["yes", ""]));
        sleep(seconds);
        filler.kill();
        self.reader.signal(Signal::CONT);
    }

    /// What has been read, without empty lines.
    pub fn log(&self) -> String {
        self.reader.stdout().split_inclusive('\n').filter(|line| *line != "\n").collect()
    }
}
