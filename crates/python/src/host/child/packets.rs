//! The socket of a child. The parent keeps both ends, so that it can take back packets that the child has not read.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Mutex;

use celeriac_broker::lock::lock;
use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, recv, socketpair};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::host::async_fd::watch;
use crate::host::stream::send_with_fds;

/// The largest packet, which is the size of the child's receive buffer.
pub(super) const PACKET: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Packets {
    ours: AsyncFd<OwnedFd>,
    theirs: OwnedFd,
    /// The receive buffer, which is reused for each packet.
    inbox: Mutex<Vec<u8>>,
}

impl Packets {
    pub(super) fn new() -> io::Result<Self> {
        let (ours, theirs) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        // Not for writing: the kernel would wake the parent for each packet that the child reads.
        let ours = watch(ours, Interest::READABLE)?;
        Ok(Packets { ours, theirs, inbox: Mutex::default() })
    }

    /// The child's end.
    pub(super) fn theirs(&self) -> BorrowedFd<'_> {
        self.theirs.as_fd()
    }

    /// Sends a packet without waiting. Returns false if the socket is full.
    pub(super) fn send(&self, packet: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<bool> {
        match send_with_fds(self.ours.get_ref(), packet, fds) {
            Ok(_) => Ok(true),
            Err(Errno::AGAIN | Errno::NOBUFS | Errno::TOOMANYREFS) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn recv<T>(&self, read: impl Fn(&[u8]) -> T) -> io::Result<T> {
        self.ours.async_io(Interest::READABLE, |socket| self.read(socket, &read)).await
    }

    /// Reads a packet that has arrived already.
    pub(super) fn try_recv<T>(&self, read: impl Fn(&[u8]) -> T) -> io::Result<Option<T>> {
        present(self.read(self.ours.get_ref(), read))
    }

    /// Reads a packet that the child has not read.
    pub(super) fn take_back<T>(&self, read: impl Fn(&[u8]) -> T) -> io::Result<Option<T>> {
        present(self.read(&self.theirs, read))
    }

    fn read<T>(&self, socket: &OwnedFd, read: impl Fn(&[u8]) -> T) -> io::Result<T> {
        let mut inbox = lock(&self.inbox);
        inbox.clear();
        inbox.reserve(PACKET);
        // There is no room for descriptors, so the kernel closes those that arrive.
        recv(socket, spare_capacity(&mut inbox), RecvFlags::DONTWAIT)?;
        Ok(read(&inbox))
    }
}

/// Turns `WouldBlock` into `None`.
fn present<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        other => other.map(Some),
    }
}
