//! Changes to the user that the main process has changed to (`--uid`, `--gid`, `--umask` and their
//! settings).

use std::io;

use anyhow::Context;
use celeriac_python::report::Identity;
use rustix::process::{getegid, geteuid, umask};

/// Takes over user, groups and umask of the main process, in all threads and permanently.
///
/// # Errors
/// When a system call fails.
pub fn become_user(identity: &Identity) -> anyhow::Result<()> {
    umask(rustix::fs::Mode::from_raw_mode(identity.umask));
    if (identity.uid, identity.gid) == (geteuid().as_raw(), getegid().as_raw()) {
        return Ok(());
    }
    // The user comes last, because only root can change groups.
    set(&identity.groups, identity.gid, identity.uid)
        .context("cannot switch to the user and group given by --uid and --gid")
}

/// Uses the C library, because the system calls themselves change one thread only.
#[expect(unsafe_code, reason = "rustix changes one thread only")]
fn set(groups: &[u32], gid: u32, uid: u32) -> io::Result<()> {
    let done = |code: i32| if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    // SAFETY: pointer and length are those of a slice that lives until the call returns. The other calls take
    // numbers.
    unsafe {
        done(libc::setgroups(groups.len(), groups.as_ptr()))?;
        done(libc::setgid(gid))?;
        done(libc::setuid(uid))
    }
}
