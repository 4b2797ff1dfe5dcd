//! Checks that the system has what a Python app needs and what has no fallback (`docs/reference/processes.md`).

use std::io;

use anyhow::{Result, anyhow};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};

/// Fails with the name of what is missing, and with what to do about it.
pub fn check() -> Result<()> {
    std::fs::read_link("/proc/self/exe").map_err(|error| {
        anyhow!(
            "cannot read /proc/self/exe: {error}. Mount /proc, or use the command `celery` on this system."
        )
    })?;
    let memory = memfd_create("celeriac", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING);
    required("memfd_create", memory.map(drop))?;
    let sockets = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None);
    required("socketpair", sockets.map(drop))
}

fn required(call: &str, outcome: Result<(), Errno>) -> Result<()> {
    outcome.map_err(|error| {
        let advice = match error {
            Errno::MFILE | Errno::NFILE | Errno::NOMEM => "Raise the limit of open files or of memory.",
            _ => "Allow it in the sandbox's seccomp profile, or use the command `celery` on this system.",
        };
        anyhow!("the system call {call} failed: {}. {advice}", io::Error::from(error))
    })
}
