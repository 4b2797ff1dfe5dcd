//! A worker's output goes through a pipe, as in a container, so that its reader can stall.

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

    /// A command that becomes the one in its further arguments, with all output in the pipe.
    pub fn writer(&self) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"exec "$@" >"$0" 2>&1"#]).arg(&self.path);
        shell
    }

    /// Stops the reader, and fills the pipe with empty lines, so that the very next write blocks.
    pub fn stall(&self, seconds: f64) {
        self.reader.signal(Signal::STOP);
        let filler = Process::start(self.writer().args(["yes", ""]));
        sleep(seconds);
        filler.kill();
        self.reader.signal(Signal::CONT);
    }

    /// What has been read, without empty lines.
    pub fn log(&self) -> String {
        self.reader.stdout().split_inclusive('\n').filter(|line| *line != "\n").collect()
    }
}
