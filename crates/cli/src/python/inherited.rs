//! The socket that a messenger gets from its parent.

use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;

/// The socket with this descriptor. Call it before anything is opened.
#[expect(unsafe_code, reason = "an inherited descriptor is a number")]
pub fn socket(descriptor: &str) -> Option<UnixStream> {
    let fd: RawFd = descriptor.parse().ok()?;
    let is_socket =
        std::fs::metadata(format!("/proc/self/fd/{fd}")).is_ok_and(|file| file.file_type().is_socket());
    // SAFETY: the descriptor is open, and this process has opened nothing yet that could own it.
    is_socket.then(|| unsafe { UnixStream::from_raw_fd(fd) })
}
