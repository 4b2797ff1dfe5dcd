//! The sockets of the main process: streams of messages, each with its length in front.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use celeriac_protocol::Value;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, recv, sendmsg};
use tokio::io::Interest;
use tokio::net::UnixStream;

use super::error::HostError;
use super::marshal::loads;

/// The largest valid message: the body of a task, which has up to 1 GiB (`python/celeriac/messenger/bodies.py`), and its headers.
const MAX_SIZE: usize = (1 << 30) + (64 << 20);
/// The most bytes that a sender copies to put the length in front, and that a receiver's buffer keeps allocated.
const BUFFER: usize = 1 << 20;

/// The most descriptors with one write. Linux allows 253, but each counts against the limit of open files in both
/// processes.
pub(super) const MAX_FDS: usize = 32;

pub(crate) fn split(stream: UnixStream) -> (Sender, Receiver) {
    let stream = Arc::new(stream);
    (Sender(stream.clone()), Receiver { stream, inbox: Vec::new() })
}

/// A marshalled message with its length in front.
pub(crate) fn framed(mut message: Vec<u8>) -> io::Result<Vec<u8>> {
    message.splice(..0, length_of(&message)?);
    Ok(message)
}

fn length_of(message: &[u8]) -> io::Result<[u8; 4]> {
    Ok(u32::try_from(message.len()).map_err(|_| io::ErrorKind::FileTooLarge)?.to_le_bytes())
}

/// Sends messages. If a send is cancelled within a message, the stream cannot be used any more.
pub(crate) struct Sender(Arc<UnixStream>);

impl Sender {
    pub(crate) async fn send(&self, message: &[u8], mut fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        // A small message takes one write, and a large one is not copied.
        let (start, end) = message.split_at(message.len().min(BUFFER));
        let start = [&length_of(message)?, start].concat();
        for mut rest in [&start[..], end] {
            while !rest.is_empty() {
                rest = &rest[self.when_writable(|| self.try_write(rest, fds)).await?..];
                fds = &[];
            }
        }
        Ok(())
    }

    /// Calls `write` until it no longer fails with `WouldBlock`.
    pub(crate) async fn when_writable<T>(&self, write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        self.0.async_io(Interest::WRITABLE, write).await
    }

    /// Writes as many bytes as fit, without waiting. The descriptors travel with the first byte.
    pub(crate) fn try_write(&self, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<usize> {
        Ok(send_with_fds(&*self.0, bytes, fds)?)
    }
}

/// Writes bytes and descriptors to a socket without waiting, and returns how many bytes it has written.
pub(super) fn send_with_fds(socket: impl AsFd, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> Result<usize, Errno> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut rights = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !rights.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(Errno::INVAL);
    }
    sendmsg(socket, &[IoSlice::new(bytes)], &mut rights, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)
}

pub(crate) struct Receiver {
    stream: Arc<UnixStream>,
    /// The bytes that were read from the socket, and not yet returned as messages.
    inbox: Vec<u8>,
}

impl Receiver {
    /// The next message, or [`HostError::Gone`] at the end of the stream. Cancelling this loses nothing.
    pub(crate) async fn receive(&mut self) -> Result<Value, HostError> {
        loop {
            if let Some(message) = self.waiting()? {
                return Ok(message);
            }
            let Receiver { stream, inbox } = self;
            stream.async_io(Interest::READABLE, || read(stream, inbox)).await.map_err(ended)?;
        }
    }

    /// A message that has arrived already, even if its sender has ended.
    pub(crate) fn try_receive(&mut self) -> Result<Option<Value>, HostError> {
        loop {
            if let Some(message) = self.waiting()? {
                return Ok(Some(message));
            }
            match read(&self.stream, &mut self.inbox) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) => match ended(error) {
                    HostError::Gone => return Ok(None),
                    error => return Err(error),
                },
            }
        }
    }

    /// The first complete message in the inbox.
    fn waiting(&mut self) -> Result<Option<Value>, HostError> {
        let Some((length, rest)) = self.inbox.split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > MAX_SIZE {
            return Err(HostError::Unexpected(format!("of {length} bytes")));
        }
        let Some(message) = rest.get(..length) else { return Ok(None) };
        let message = loads(message);
        self.inbox.drain(..4 + length);
        self.inbox.shrink_to(BUFFER);
        Ok(Some(message?))
    }
}

fn read(stream: &UnixStream, inbox: &mut Vec<u8>) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    match recv(stream, &mut buffer, RecvFlags::DONTWAIT)? {
        (_, 0) => Err(io::ErrorKind::UnexpectedEof.into()),
        (_, read) => {
            inbox.extend_from_slice(&buffer[..read]);
            Ok(())
        }
    }
}

fn ended(error: io::Error) -> HostError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => HostError::Gone,
        _ => HostError::Io(error),
    }
}
