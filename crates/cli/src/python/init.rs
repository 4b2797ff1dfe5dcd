//! Acts as process 1 of a container.
//!
//! The kernel makes process 1 the parent of every orphaned process. These remain as zombies until it reaps
//! them. The worker cannot do this itself, because it waits for its own children, so it runs in a second
//! process.

use std::env;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};
use tokio::signal::unix::{self, SignalKind};

use super::detach::shell_code;

/// The signals that are forwarded to the worker.
const FORWARDED: [Signal; 5] = [Signal::TERM, Signal::INT, Signal::QUIT, Signal::HUP, Signal::USR1];

/// Runs this command line in another process, if this is process 1, and returns its exit code.
pub fn run() -> Result<Option<ExitCode>> {
    if std::process::id() != 1 {
        return Ok(None);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut ended = unix::signal(SignalKind::child())?;
        let streams: Vec<_> = FORWARDED.into_iter().map(stream).collect::<Result<_>>()?;
        // In a process group of its own, so that it does not get Ctrl+C from the terminal as well as from
        // this process.
        let worker = Command::new(env::current_exe()?).args(env::args_os().skip(1)).process_group(0).spawn();
        let worker = Pid::from_child(&worker.context("cannot start the worker")?);
        for (signal, mut stream) in streams {
            tokio::spawn(async move {
                while stream.recv().await.is_some() {
                    let _ = kill_process(worker, signal); // the worker may have ended
                }
            });
        }
        loop {
            if let Some(status) = reap(worker) {
                return Ok(Some(shell_code(ExitStatus::from_raw(status.as_raw()))));
            }
            ended.recv().await;
        }
    })
}

/// A stream of the signals of one kind.
fn stream(signal: Signal) -> Result<(Signal, unix::Signal)> {
    Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?))
}

/// Reaps all processes that have ended. Returns the status of the worker if it is one of them.
fn reap(worker: Pid) -> Option<WaitStatus> {
    let mut ended = None;
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if pid == worker {
            ended = Some(status);
        }
    }
    ended
}
