//! Watches and signals processes that need not be children of this one.
//!
//! A pidfd does both. Where the kernel has none (before Linux 5.3) or a sandbox denies them, the process is polled.

mod polled;

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::Child;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use self::polled::Polled;
use super::async_fd;

/// A process, which is not mistaken for a later one with the same id.
#[derive(Debug)]
pub(crate) struct Process {
    pub pid: i32,
    handle: Handle,
}

#[derive(Debug)]
enum Handle {
    Pidfd(Pid, AsyncFd<OwnedFd>),
    Polled(Polled),
}

impl Process {
    pub(crate) fn watch(pid: i32) -> io::Result<Self> {
        let id = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
        let handle = match pidfd_open(id, PidfdFlags::empty()) {
            Ok(pidfd) => Handle::Pidfd(id, async_fd::watch(pidfd, Interest::READABLE)?),
            Err(error) if is_unavailable(error) => Handle::Polled(Polled::new(id)?),
            Err(error) => return Err(error.into()),
        };
        Ok(Process { pid, handle })
    }

    /// Sends a signal, unless it has ended.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = self.try_signal(signal);
    }

    /// Sends a signal. The error is `SRCH` if it has ended.
    pub(crate) fn try_signal(&self, signal: Signal) -> Result<(), Errno> {
        match &self.handle {
            Handle::Pidfd(id, pidfd) => match pidfd_send_signal(pidfd, signal) {
                Err(error) if is_unavailable(error) => {
                    // Only signals by pidfd are denied. A readable pidfd shows that the id may be another process's by
                    // now.
                    let mut ended = [PollFd::new(pidfd, PollFlags::IN)];
                    match poll(&mut ended, Some(&Timespec::default())) {
                        Ok(1..) => Err(Errno::SRCH),
                        _ => kill_process(*id, signal),
                    }
                }
                sent => sent,
            },
            Handle::Polled(polled) => polled.signal(signal),
        }
    }

    pub(crate) async fn ended(&self) {
        match &self.handle {
            Handle::Pidfd(_, pidfd) => drop(pidfd.readable().await),
            Handle::Polled(polled) => polled.ended().await,
        }
    }
}

/// Whether this is how old kernels and seccomp filters refuse a system call.
fn is_unavailable(error: Errno) -> bool {
    matches!(error, Errno::NOSYS | Errno::PERM | Errno::ACCESS | Errno::NODEV | Errno::OPNOTSUPP)
}

/// A child of this process, which is killed and reaped when this is dropped.
pub(crate) struct Owned(pub Child);

impl Owned {
    /// Kills it if it has not ended. Returns its exit code, which is negative for a signal.
    pub(crate) fn reap(&mut self) -> i32 {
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
