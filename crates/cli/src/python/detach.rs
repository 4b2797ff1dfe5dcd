//! Runs the worker in the background, without a terminal (`-D`).
//!
//! This process starts the command line again in a second process, and waits for one byte on its standard
//! input, a socket. The second process sends the byte when the worker has started.

use std::env;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use anyhow::{Context, Result};
use rustix::stdio::{dup2_stderr, dup2_stdin, stdin};

/// The environment variable that marks the process in the background.
pub const MARK: &str = "CELERIAC_DETACHED";

/// Whether `C_FAKEFORK` keeps the worker in the foreground, as `dryrun` of Celery's init script asks.
pub fn is_faked() -> bool {
    env::var_os("C_FAKEFORK").is_some_and(|value| !value.is_empty())
}

/// Starts the process in the background and waits until its worker has started or failed. Returns the exit
/// code of this process; `None` in the process in the background. That process reports errors on the standard
/// error that both share.
pub fn detach() -> Result<Option<ExitCode>> {
    if is_faked() {
        return Ok(None);
    }
    if env::var_os(MARK).is_some() {
        // This fails after a restart by SIGHUP, because the process already leads its session.
        let _ = rustix::process::setsid();
        return Ok(None);
    }
    let program = env::current_exe().context("cannot find this program")?;
    let (mut ours, other_end) = UnixStream::pair().context("cannot start in the background")?;
    let mut command = Command::new(program);
    command.args(env::args_os().skip(1)).env(MARK, "1");
    command.stdin(OwnedFd::from(other_end)).stdout(Stdio::null());
    let mut worker = command.spawn().context("cannot start in the background")?;
    drop(command); // closes this process's copy of the other end
    Ok(Some(match ours.read(&mut [0]) {
        Ok(1..) => ExitCode::SUCCESS,
        _ => shell_code(worker.wait().context("cannot wait for the background process")?),
    }))
}

/// Called in the background when the worker has started: the first process ends, and this one leaves the
/// terminal.
pub fn started() -> io::Result<()> {
    if is_faked() {
        return Ok(());
    }
    let nothing = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stderr(&nothing)?;
    // After a restart by SIGHUP, no process waits for this.
    let _ = rustix::io::write(stdin(), b"1");
    Ok(dup2_stdin(&nothing)?)
}

/// The exit code that a shell would show: 128 and the signal's number if a signal ended the process.
pub fn shell_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}
