//! Free TCP ports.

use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

use socket2::{Domain, Socket, Type};

/// Below Linux's ephemeral range (32768 and up), so that no client's own port takes a stopped server's.
const FIRST: u16 = 10_000;
const BLOCKS: u16 = 440;
const BLOCK_SIZE: u16 = 50;

/// The ports of this process. A server listens only seconds after it got its port, and no other test program may get that
/// port meanwhile.
struct Reserved {
    unused: Range<u16>,
    /// An abstract socket for each block. Its name is taken until the process ends.
    locks: Vec<UnixDatagram>,
}

static RESERVED: Mutex<Reserved> = Mutex::new(Reserved { unused: 0..0, locks: Vec::new() });

/// A port of 127.0.0.1 that nobody listens on, and that no running test program has got before.
pub fn free_port() -> u16 {
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if let Some(port) = reserved.unused.find(|port| is_free(*port)) {
            return port;
        }
        let (lock, first) = (0..1000).find_map(|_| lock_a_block()).expect("no free port");
        reserved.locks.push(lock);
        reserved.unused = first..first + BLOCK_SIZE;
    }
}

/// The probe does not listen. A process that another thread starts holds a copy of it for a moment, which would accept
/// connections in the server's place.
fn is_free(port: u16) -> bool {
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    probe.set_reuse_address(true).expect("SO_REUSEADDR");
    probe.bind(&SocketAddrV4::new(Ipv4Addr::LOCALHOST, port).into()).is_ok()
}

/// Tries a random block, and returns its lock and its first port.
fn lock_a_block() -> Option<(UnixDatagram, u16)> {
    let block = u16::try_from(RandomState::new().hash_one(0) % u64::from(BLOCKS)).ok()?;
    let name = SocketAddr::from_abstract_name(format!("celeriac-test-ports-{block}")).ok()?;
    Some((UnixDatagram::bind_addr(&name).ok()?, FIRST + block * BLOCK_SIZE))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::process::Command;
    use std::thread;

    use super::*;

    #[test]
    fn a_free_port_refuses_connections_while_processes_start() {
        thread::scope(|scope| {
            let starter = scope.spawn(|| (0..200).all(|_| Command::new("true").status().is_ok()));
            let port = free_port();
            while !starter.is_finished() {
                assert!(is_free(port));
                assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err());
            }
            assert!(starter.join().unwrap());
        });
    }

    #[test]
    fn a_port_with_a_listener_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(!is_free(listener.local_addr().unwrap().port()));
    }
}
