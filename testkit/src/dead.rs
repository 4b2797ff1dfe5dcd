//! Sockets that answer no packet, like those of a machine without power.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::{AsFd, AsRawFd};

/// Until this is dropped, an attempt to connect to its address is neither accepted nor refused.
#[derive(Debug)]
pub struct DeadAddress {
    listener: TcpListener,
}

impl DeadAddress {
    /// Takes a port of a loopback address such as `127.0.0.2`. Port 0 takes a free one.
    ///
    /// # Panics
    /// For any other address, and when the port is in use.
    pub fn bind(address: &str, port: u16) -> Self {
        let ip = address.parse().ok().filter(Ipv4Addr::is_loopback).expect("a loopback address");
        let listener =
            TcpListener::bind((ip, port)).unwrap_or_else(|error| panic!("{address}:{port}: {error}"));
        drop_packets(&listener);
        Self { listener }
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.listener.local_addr().expect("its address").port()
    }
}

/// Makes the kernel discard all that arrives for this IPv4 socket, before TCP can acknowledge it.
///
/// No packet has the highest TTL. A socket filter would do too, but newer kernels allow one only to root.
pub fn drop_packets(socket: &impl AsFd) {
    set_min_ttl(socket, 255);
}

/// Undoes [`drop_packets`].
pub(crate) fn accept_packets(socket: &impl AsFd) {
    set_min_ttl(socket, 0);
}

#[allow(unsafe_code, reason = "socket2 0.6.5 lacks IP_MINTTL")]
fn set_min_ttl(socket: &impl AsFd, ttl: libc::c_int) {
    let (fd, size) = (socket.as_fd().as_raw_fd(), size_of_val(&ttl) as libc::socklen_t);
    // SAFETY: the descriptor is open, and the kernel reads `size` bytes of `ttl`.
    let status =
        unsafe { libc::setsockopt(fd, libc::IPPROTO_IP, libc::IP_MINTTL, (&raw const ttl).cast(), size) };
    assert_eq!(status, 0, "IP_MINTTL: {}", io::Error::last_os_error());
}
