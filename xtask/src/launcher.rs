//! Starts workers and clients, and waits for them.
//!
//! A [`Launcher`] holds what the processes of one run share: a folder, a Python, and variables such as the servers' URLs.
//! Its commands go to [`Process::start`] or [`start_worker`]. A process is killed when it is dropped.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, Signal, TempDir, workspace_root};

use crate::files::workspace_file;

/// How long a worker may take to start or to stop.
const WORKER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a benchmark may take to reach a count.
const COUNT_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone)]
pub struct Launcher {
    /// A temporary folder. Processes run there, unless [`in_folder`](Self::in_folder) names another.
    pub files: Arc<TempDir>,
    folder: PathBuf,
    python: PathBuf,
    variables: Vec<(OsString, OsString)>,
}

impl Launcher {
    /// Clients and workers use this interpreter.
    pub fn new(python: impl AsRef<Path>) -> Self {
        let (files, python) = (Arc::new(TempDir::new()), python.as_ref());
        Launcher { folder: files.path().to_owned(), files, python: python.to_owned(), variables: Vec::new() }
            .env("CELERY_WORKER_EXECUTABLE", python)
            .env("C_FORCE_ROOT", "1")
    }

    /// With the variables of the tests: Python finds `pyapp`, prints at once, and writes no bytecode.
    pub fn as_in_tests(python: &Python) -> Self {
        let python = python.command();
        Self::new(python.get_program())
            .envs(python.get_envs().filter_map(|(name, value)| Some((name, value?))))
    }

    /// Runs processes in a folder of the workspace.
    pub fn in_folder(self, path: &str) -> Self {
        Launcher { folder: workspace_root().join(path), ..self }
    }

    /// Copies a file of the workspace into the temporary folder.
    pub fn with_file(self, path: &str) -> Self {
        self.files.write(path.rsplit('/').next().unwrap_or(path), workspace_file(path));
        self
    }

    pub fn env(self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.envs([(name, value)])
    }

    pub fn envs(mut self, all: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>) -> Self {
        self.variables
            .extend(all.into_iter().map(|(name, value)| (name.as_ref().into(), value.as_ref().into())));
        self
    }

    /// Spaces separate the arguments in `line`.
    pub fn command(&self, program: impl AsRef<OsStr>, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(line.split_whitespace()).current_dir(&self.folder).envs(self.variables.clone());
        command
    }

    pub fn python(&self, line: &str) -> Command {
        self.command(&self.python, line)
    }

    /// This build of the command `celeriac`, or else `celery`.
    pub fn celery(&self, celeriac: Option<&Path>, line: &str) -> Command {
        match celeriac {
            Some(celeriac) => self.command(celeriac, line),
            None => self.python(&format!("-m celery {line}")),
        }
    }
}

/// Starts a worker that logs at the level `info`, and waits until it is ready.
pub fn start_worker(command: &Command) -> Process {
    let worker = Process::start(command);
    worker.wait_for_line(" ready.", WORKER_TIMEOUT);
    worker
}

/// Waits until a process has succeeded, and returns what it has printed.
pub fn finish(process: &Process, timeout: Duration) -> Result<String> {
    let status = process.wait(timeout);
    ensure!(status.success(), "a process has failed, {status}:\n{}", process.log());
    Ok(process.stdout().trim().to_owned())
}

/// Shuts a process down in order.
pub fn stop(process: &Process) -> Result<()> {
    process.signal(Signal::TERM);
    finish(process, WORKER_TIMEOUT).map(drop)
}

/// Counts a worker's tasks at each `interval` until there are `wanted`, and returns the last count.
pub fn wait_for_tasks(
    worker: &Process,
    wanted: u64,
    interval: Duration,
    mut count: impl FnMut() -> Result<u64>,
) -> Result<u64> {
    let begun = Instant::now();
    loop {
        let done = count()?;
        if done >= wanted {
            return Ok(done);
        }
        let goes_on = worker.exit_status().is_none() && begun.elapsed() < COUNT_TIMEOUT;
        ensure!(goes_on, "only {done} of {wanted} tasks have run:\n{}", worker.log());
        sleep(interval);
    }
}
