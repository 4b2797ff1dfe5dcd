//! `worker` for a Python app: starts the messenger, and replaces this process by the app's main process.
//!
//! The process that an operator has started is therefore Python, as with Celery. It has the id in the pidfile, gets the
//! signals, and gives the exit code.

use std::env;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context;
use celeriac::cli::parts;
use celeriac_protocol::Value;
use celeriac_python::host::{StartError, find_python, worker_command};
use rustix::io::{FdFlags, fcntl_setfd};

use super::error::Stop;
use super::parse::{Given, parse_worker};
use super::{detach, init, options, system};

/// Returns only if no worker runs in this process.
pub fn run(words: &[String], _at: usize) -> Result<ExitCode, Stop> {
    let given = parse_worker(words).map_err(Stop::Usage)?;
    if given.flag("help") {
        print!("{}", options::help());
        return Ok(ExitCode::SUCCESS);
    }
    if given.flag("version") {
        println!("celeriac {}", crate::version::VERSION);
        return Ok(ExitCode::SUCCESS);
    }
    system::check()?; // fails without `/proc`, `memfd_create` or `socketpair`
    // As process 1 of a container, this runs the worker in a child, forwards signals and reaps orphans until it ends.
    if let Some(code) = init::run()? {
        return Ok(code);
    }
    if let Some(mask) = given.app.get("umask").and_then(Value::as_str) {
        parts::umask(mask).map_err(|error| Stop::Usage(format!("--umask: {error}")))?;
    }
    if given.flag("detach")
        && let Some(code) = detach::detach()?
    {
        return Ok(code);
    }
    become_main_process(&given, words)
}

fn become_main_process(given: &Given, words: &[String]) -> Result<ExitCode, Stop> {
    let started_in = env::current_dir().context("cannot read the current directory")?;
    let python = started_in.join(find_python(given.text("executable").map(Path::new))?);
    if let Some(folder) = given.text("workdir") {
        env::set_current_dir(folder).map_err(|error| parts::Error::file(Path::new(folder), error))?;
    }
    let link = start_messenger(words, &started_in).context("cannot start the messenger")?;
    let error =
        worker_command(&python, link.into(), words).map_or_else(|error| error, |mut command| command.exec());
    Err(StartError::Spawn(python, error).into())
}

/// Starts the messenger in `folder`, and returns the socket to it. The messenger ends when that socket is closed.
fn start_messenger(words: &[String], folder: &Path) -> std::io::Result<UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    fcntl_setfd(&theirs, FdFlags::empty())?; // clears close-on-exec
    let mut command = Command::new(env::current_exe()?);
    command.args(["messenger", &theirs.as_raw_fd().to_string()]).args(words).current_dir(folder).spawn()?;
    Ok(ours)
}
