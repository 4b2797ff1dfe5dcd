//! Shows for certain that a worker of this machine has ended.
//!
//! A worker binds a socket in Linux's abstract namespace, whose name the kernel frees with the process. The names belong to
//! the network namespace, which a restarted container shares with its predecessor in a pod.

use std::os::unix::net::UnixDatagram;

use xxhash_rust::xxh3::xxh3_128;

/// This worker's socket.
#[derive(Debug)]
pub struct Presence {
    _socket: UnixDatagram,
}

impl Presence {
    /// Binds the socket of this worker's name. That fails while another process has it, so success also proves that an
    /// earlier worker of this name has ended.
    #[cfg(target_os = "linux")]
    pub fn claim(worker: &str) -> Option<Self> {
        use std::os::linux::net::SocketAddrExt;

        let name = std::os::unix::net::SocketAddr::from_abstract_name(format!("celeriac.{worker}")).ok()?;
        UnixDatagram::bind_addr(&name).ok().map(|socket| Presence { _socket: socket })
    }

    /// There are no such sockets here.
    #[cfg(not(target_os = "linux"))]
    pub fn claim(_worker: &str) -> Option<Self> {
        None
    }
}

/// A hash that is equal for processes that see the same socket names: it covers the boot, the network namespace and the
/// host name. Machines that start from one snapshot differ only in their host name.
pub fn place() -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = std::fs::read_link("/proc/self/ns/net").ok()?;
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let place = format!("{boot} {} {}", namespace.display(), host.trim_end());
    Some(format!("{:032x}", xxh3_128(place.as_bytes())))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_free_only_without_its_worker() {
        let worker = format!("test-{}", std::process::id());
        let presence = Presence::claim(&worker).unwrap();
        assert!(Presence::claim(&worker).is_none());
        drop(presence);
        assert!(Presence::claim(&worker).is_some());
    }
}
