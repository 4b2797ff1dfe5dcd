//! Watches processes by pidfds, which also tell the end of a process that is not a child of this one.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::Child;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::async_fd;

/// A process by its pidfd.
#[derive(Debug)]
pub struct Process {
    pub pid: i32,
    pub pidfd: AsyncFd<OwnedFd>,
}

impl Process {
    pub fn watch(pid: i32) -> io::Result<Self> {
        let pidfd = pidfd_open(Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?, PidfdFlags::empty())?;
        Ok(Process { pid, pidfd: async_fd::watch(pidfd, Interest::READABLE)? })
    }

    /// Sends a signal, unless it has ended.
    pub fn signal(&self, signal: Signal) {
        let _ = pidfd_send_signal(&self.pidfd, signal);
    }

    /// Returns when it has ended.
    pub async fn ended(&self) {
        let _ = self.pidfd.readable().await;
    }
}

/// A child of this process, which is killed and reaped when this is dropped.
pub struct Owned(pub Child);

impl Owned {
    /// Kills it if it has not ended. Returns its exit code, which is negative for a signal.
    pub fn reap(&mut self) -> i32 {
        let _ = self.0.kill();
        match self.0.wait() {
            Ok(status) => status.code().or(status.signal().map(|signal| -signal)).unwrap_or_default(),
            Err(_) => -Signal::KILL.as_raw(), // other code has waited for it
        }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        self.reap();
    }
}
