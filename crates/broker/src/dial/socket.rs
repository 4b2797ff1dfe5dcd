//! A socket that fails when the server's host is dead, and waits while the server only does not read.
//!
//! `TCP_USER_TIMEOUT` alone would end the connection in both cases. So the socket suspends that timeout while it is
//! *blocked*: the server's receive window is closed, but its host still answers the kernel's window probes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use super::options::TcpOptions;

/// How often the window is checked within one timeout, and the shortest pause for that.
const CHECKS: u32 = 3;
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// A connected socket. It checks the window while it has data to send, and somebody waits to read or write.
#[derive(Debug)]
pub struct Socket {
    stream: TcpStream,
    user_timeout: Duration,
    check: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    pub(super) fn new(stream: TcpStream, options: &TcpOptions) -> io::Result<Self> {
        options.apply(&stream)?;
        let user_timeout = options.user_timeout;
        time_out_unless_blocked(&stream, user_timeout);
        Ok(Socket { stream, user_timeout, check: None })
    }

    fn pause(&self) -> Duration {
        MIN_PAUSE.max(self.user_timeout / CHECKS)
    }

    /// Checks the window if that is due, and has the task woken for the next check.
    fn watch(&mut self, context: &mut Context<'_>) {
        while self.check.as_mut().is_some_and(|check| check.as_mut().poll(context).is_ready()) {
            time_out_unless_blocked(&self.stream, self.user_timeout);
            self.check = has_unsent(&self.stream).then(|| Box::pin(sleep(self.pause())));
        }
    }

    /// Schedules a check for the data that is about to be written. A check that is nearly due runs now instead, so that
    /// an idle program that only sends heartbeats needs no extra wake-up for it.
    fn before_write(&mut self) {
        let pause = self.pause();
        if self.check.as_ref().is_none_or(|check| check.deadline() < Instant::now() + pause / 2) {
            time_out_unless_blocked(&self.stream, self.user_timeout);
            self.check = Some(Box::pin(sleep(pause)));
        }
    }
}

/// Sets `TCP_USER_TIMEOUT`, or clears it while the socket is blocked.
#[cfg(target_os = "linux")]
fn time_out_unless_blocked(stream: &TcpStream, timeout: Duration) {
    let info = tcp_info(stream);
    // Both times are ages, so an ACK has arrived since the last data left. One window probe may still be unanswered.
    let host_answers = info.tcpi_last_ack_recv <= info.tcpi_last_data_sent && info.tcpi_probes <= 1;
    // A host that receives nothing may still send, so its ACKs prove too little. The kernel counts a backoff for each
    // retransmission and each window probe, so only more backoffs than retransmissions show a closed window.
    let is_blocked = info.tcpi_backoff > info.tcpi_retransmits && host_answers;
    let _ = socket2::SockRef::from(stream).set_tcp_user_timeout((!is_blocked).then_some(timeout));
}

#[cfg(not(target_os = "linux"))]
fn time_out_unless_blocked(_: &TcpStream, _: Duration) {}

/// Whether the server's host has not acknowledged all that was written.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "neither socket2 nor rustix has SIOCOUTQ")]
fn has_unsent(stream: &TcpStream) -> bool {
    use std::os::fd::AsRawFd;

    let mut bytes: libc::c_int = 0;
    // SAFETY: the kernel writes one integer.
    unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) != 0 || bytes > 0 }
}

#[cfg(not(target_os = "linux"))]
fn has_unsent(_: &TcpStream) -> bool {
    false
}

/// Fields that the kernel does not report are zero.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "neither socket2 nor rustix reads TCP_INFO")]
fn tcp_info(stream: &TcpStream) -> libc::tcp_info {
    use std::os::fd::AsRawFd;

    let mut size = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the structure consists of integers, and the kernel writes at most `size` bytes of it.
    unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let place = (&raw mut info).cast();
        libc::getsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, place, &raw mut size);
        info
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(context, buffer);
        if poll.is_pending() {
            self.watch(context);
        }
        poll
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.user_timeout.is_zero() {
            self.before_write();
            self.watch(context);
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use celeriac_testkit::drop_packets;
    use socket2::SockRef;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_host_that_sends_but_receives_nothing_is_not_blocked() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        drop_packets(&server);
        SockRef::from(&client).send(b"lost").unwrap();
        while tcp_info(&client).tcpi_backoff == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        SockRef::from(&server).send(b"arrives").unwrap();
        client.readable().await.unwrap();

        let timeout = Duration::from_secs(10);
        time_out_unless_blocked(&client, timeout);
        assert_eq!(SockRef::from(&client).tcp_user_timeout().unwrap(), Some(timeout));
    }
}
