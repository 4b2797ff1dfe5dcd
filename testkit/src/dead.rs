//! Sockets that answer no packet, like those of a machine without power.

use std::net::{IpAddr, TcpListener};
use std::os::fd::AsFd;

use socket2::{SockFilter, SockRef};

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
        let ip = address.parse().ok().filter(IpAddr::is_loopback).expect("a loopback address");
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

/// Makes the kernel discard all that arrives for this socket, before TCP can acknowledge it.
pub(crate) fn drop_packets(socket: &impl AsFd) {
    /// `BPF_RET | BPF_K`: keep as many bytes of the packet as the constant says.
    const KEEP: u16 = 0x06;
    SockRef::from(socket).attach_filter(&[SockFilter::new(KEEP, 0, 0, 0)]).expect("a socket filter");
}

/// Undoes [`drop_packets`].
pub(crate) fn accept_packets(socket: &impl AsFd) {
    // It fails if there is no filter.
    let _ = SockRef::from(socket).detach_filter();
}
