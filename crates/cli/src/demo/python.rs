//! Runs Python tasks, if there is a Python with Celery: an unchanged Celery app, whose worker is this
//! program.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use celeriac::{ResultError, TaskCall};
use celeriac_python::host::{BOOTSTRAP, find_python, python_with_package};
use futures_util::{StreamExt, TryStreamExt, stream};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

use super::app::{MAX_IN_FLIGHT, app};
use super::workers;

/// The number of files for the Python tasks: few enough that nobody has to wait for them.
pub const FILES: usize = 500;
/// `demo` is a symbolic link to `python/demo`, because a packaged crate has only its own folder.
const APP: &str = include_str!("../../demo/celeriac_demo.py");
const QUEUE: &str = "python";

pub struct WordCount {
    celery: String,
    words: u64,
    files: usize,
    elapsed: Duration,
}

/// Counts the words of these files by Python tasks. Returns `None` without a Python that has Celery.
pub async fn count(dir: &Path, files: &[PathBuf]) -> Result<Option<WordCount>> {
    let Ok(python) = find_python(None) else { return Ok(None) };
    let Some(celery) = celery(&python).await else { return Ok(None) };
    std::fs::write(dir.join("celeriac_demo.py"), APP)?;
    let mut worker =
        workers::spawn("demo-python", dir, &[python.to_str().context("Python's path is not UTF-8")?])?;
    let counted = tokio::select! {
        counted = count_words(dir, files) => counted,
        status = workers::wait(&mut worker) => bail!("the Python worker has ended: {}", status?),
    };
    workers::end(&mut worker).await;
    let (words, elapsed) = counted?;
    Ok(Some(WordCount { celery, words, files: files.len(), elapsed }))
}

/// The version of Celery in an interpreter; `None` without Celery, or without SQLAlchemy for its SQLite broker.
async fn celery(python: &Path) -> Option<String> {
    let mut command = Command::from(python_with_package(python, BOOTSTRAP).ok()?);
    command.env("PYTHONDONTWRITEBYTECODE", "1"); // the cache would outlast the demo
    command.arg("start.demo").stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Sends a task for each file, and returns the number of all words and the time that this took. A first task
/// waits for the start of the worker.
async fn count_words(dir: &Path, files: &[PathBuf]) -> Result<(u64, Duration)> {
    let app = app(dir, /* is_monitored */ false)?;
    let words = async |path: PathBuf| -> Result<u64> {
        let call = TaskCall::<u64>::new("demo.words").arg(&path).queue(QUEUE);
        match app.send(call).await?.get().await {
            Ok(words) => Ok(words),
            // A file that cannot be read has no words.
            Err(ResultError::Task { .. }) => Ok(0),
            Err(error) => Err(error.into()),
        }
    };
    words(PathBuf::from("/dev/null")).await?;
    let start = Instant::now();
    let counts = stream::iter(files.iter().cloned()).map(words).buffer_unordered(MAX_IN_FLIGHT);
    let sum = counts.try_fold(0, async |sum, words| Ok(sum + words)).await?;
    app.close().await;
    Ok((sum, start.elapsed()))
}

/// Runs the Python worker, `celeriac -A celeriac_demo worker` in the demo's folder, until standard input
/// ends.
pub fn worker(dir: &Path, python: &str) -> Result<ExitCode> {
    let line = ["--python", python, "-A", "celeriac_demo", "worker", "-Q", QUEUE, "-n", "python@demo", "-q"];
    let quiet = ["-l", "error", "--without-gossip", "--without-mingle", "--without-heartbeat"];
    let mut command = std::process::Command::new(std::env::current_exe()?);
    let mut worker =
        command.args(line).args(quiet).current_dir(dir).stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
    let pid = Pid::from_child(&worker);
    workers::at_end_of_input(move || {
        let _ = kill_process(pid, Signal::TERM); // it may have ended
    });
    let status = worker.wait();
    // The demo removes the folder too, unless it was killed.
    let _ = std::fs::remove_dir_all(dir);
    Ok(if status?.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl fmt::Display for WordCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.elapsed.as_secs_f64();
        let rate = self.files as f64 / seconds.max(f64::EPSILON);
        writeln!(f, "\nPython tasks (an app of Celery {}), {} of these files:\n", self.celery, self.files)?;
        writeln!(f, "  words       {:>14}", self.words)?;
        writeln!(f, "  seconds     {seconds:>14.2}")?;
        writeln!(f, "  tasks/s     {rate:>14.0}")
    }
}
