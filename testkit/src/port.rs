//! Free TCP ports.

use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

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
        if let Some(port) =
            reserved.unused.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok())
        {
            return port;
        }
        let (lock, first) = (0..1000).find_map(|_| lock_a_block()).expect("no free port");
        reserved.locks.push(lock);
        reserved.unused = first..first + BLOCK_SIZE;
    }
}

/// Tries a random block, and returns its lock and its first port.
fn lock_a_block() -> Option<(UnixDatagram, u16)> {
    let block = u16::try_from(RandomState::new().hash_one(0) % u64::from(BLOCKS)).ok()?;
    let name = SocketAddr::from_abstract_name(format!("celeriac-test-ports-{block}")).ok()?;
    Some((UnixDatagram::bind_addr(&name).ok()?, FIRST + block * BLOCK_SIZE))
}
