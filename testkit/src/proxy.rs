//! The network in front of a server, which can be slow, break, stall, lose answers and lose power.

use std::fmt;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use socket2::SockRef;

use crate::dead::{accept_packets, drop_packets};

/// Time between two looks whether bytes may pass again.
const LOOK: Duration = Duration::from_millis(10);

/// Listens on a port of its own and passes everything on.
pub struct Proxy {
    port: u16,
    listener: Weak<TcpListener>,
    network: Arc<Network>,
}

/// Returns what the client gets for some bytes of the server, or `None` to break the connection.
type Edit = dyn FnMut(&[u8]) -> Option<Vec<u8>> + Send;

/// One connection through a proxy.
#[derive(Debug)]
pub struct ProxyConnection {
    sockets: [TcpStream; 2],
    is_held: AtomicBool,
    is_dead: AtomicBool,
}

impl ProxyConnection {
    /// Holds back what either side says, and its end too, or lets that pass again.
    pub fn hold(&self, is_held: bool) {
        self.is_held.store(is_held, Ordering::Relaxed);
    }

    /// Breaks it. What was held back is lost. A dead connection stays silent.
    pub fn cut(&self) {
        if self.is_dead.load(Ordering::Relaxed) {
            return;
        }
        self.sockets.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        self.hold(false);
    }

    /// Answers no packet of the client from now on, and closes the server's side.
    pub fn go_dead(&self) {
        let [near, far] = &self.sockets;
        self.is_dead.store(true, Ordering::Relaxed);
        drop_packets(near);
        let _ = far.shutdown(Shutdown::Both);
    }

    fn lose_power(&self) {
        self.go_dead();
        // Retransmissions would be signs of life. Once the socket has given up, the listener drops its packets.
        let _ = SockRef::from(&self.sockets[0]).set_tcp_user_timeout(Some(Duration::from_millis(1)));
    }

    fn cut_if_dead(&self) {
        if self.is_dead.swap(false, Ordering::Relaxed) {
            accept_packets(&self.sockets[0]);
            self.cut();
        }
    }

    fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed) || self.is_dead.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
struct Network {
    /// The server's port; 0 when the proxy is closed.
    target: AtomicU16,
    connections: Mutex<Vec<Weak<ProxyConnection>>>,
    /// For requests, and for answers.
    edits: [Mutex<Option<Box<Edit>>>; 2],
    is_stalled: AtomicBool,
    is_off: AtomicBool,
    /// How long answers are on their way.
    delay: Duration,
}

impl Network {
    fn connections(&self) -> MutexGuard<'_, Vec<Weak<ProxyConnection>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn edit(&self, is_answer: bool) -> MutexGuard<'_, Option<Box<Edit>>> {
        self.edits[usize::from(is_answer)].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes on what one side says, until either side ends.
    fn pass(&self, connection: &ProxyConnection, is_answer: bool) {
        let [near, far] = &connection.sockets;
        let (mut from, mut to) = if is_answer { (far, near) } else { (near, far) };
        let mut buffer = vec![0; 64 << 10];
        let late =
            (is_answer && !self.delay.is_zero()).then(|| to.try_clone().ok().map(send_later)).flatten();
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            while self.is_stalled.load(Ordering::Relaxed) || connection.is_held() {
                thread::sleep(LOOK);
            }
            let bytes = buffer.get(..count).unwrap_or_default();
            let edited = self.edit(is_answer).as_mut().map(|edit| edit(bytes));
            let bytes = match &edited {
                None => bytes,
                Some(Some(edited)) => edited,
                Some(None) => break,
            };
            match &late {
                Some(late) => drop(late.send((Instant::now() + self.delay, bytes.to_vec()))),
                None if to.write_all(bytes).is_err() => break,
                None => {}
            }
        }
        while connection.is_held() {
            thread::sleep(LOOK);
        }
        let _ = from.shutdown(Shutdown::Both);
        // As on a network, a server gets all that a client has sent before its end.
        if late.is_none() {
            let _ = to.shutdown(if self.delay.is_zero() { Shutdown::Both } else { Shutdown::Write });
        }
    }
}

/// Writes bytes when they are due, and closes the socket after the last ones.
fn send_later(mut to: TcpStream) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (sender, queue) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        for (due, bytes) in queue {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = to.write_all(&bytes);
        }
        to.shutdown(Shutdown::Both)
    });
    sender
}

impl Proxy {
    /// In front of this port of 127.0.0.1.
    ///
    /// # Panics
    /// When it cannot listen.
    pub fn start(target: u16) -> Self {
        Self::start_on(0, target)
    }

    /// The same on a chosen port, so that a server seems to appear there.
    ///
    /// # Panics
    /// When it cannot listen.
    pub fn start_on(port: u16, target: u16) -> Self {
        Self::listen(port, target, Network::default())
    }

    /// In front of a port, and adds this time to each round trip.
    ///
    /// # Panics
    /// When it cannot listen.
    pub fn with_delay(target: u16, delay: Duration) -> Self {
        Self::listen(0, target, Network { delay, ..Network::default() })
    }

    fn listen(port: u16, target: u16, network: Network) -> Self {
        let listener = Arc::new(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port"));
        let (port, network) = (listener.local_addr().expect("its address").port(), Arc::new(network));
        network.target.store(target, Ordering::Relaxed);
        let accepting = network.clone();
        let proxy = Proxy { port, listener: Arc::downgrade(&listener), network };
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let target @ 1.. = accepting.target.load(Ordering::Relaxed) else { return };
                // While the server is away, the client learns it at once.
                let Ok(far) = TcpStream::connect((Ipv4Addr::LOCALHOST, target)) else { continue };
                // Small requests would wait 40 ms for each other.
                let _ = (near.set_nodelay(true), far.set_nodelay(true));
                let connection = Arc::new(ProxyConnection {
                    sockets: [near, far],
                    is_held: false.into(),
                    is_dead: false.into(),
                });
                accepting.connections().push(Arc::downgrade(&connection));
                if accepting.is_off.load(Ordering::Relaxed) {
                    connection.lose_power();
                }
                for is_answer in [false, true] {
                    let (network, connection) = (accepting.clone(), connection.clone());
                    thread::spawn(move || network.pass(&connection, is_answer));
                }
            }
        });
        proxy
    }

    /// Where it listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The open connections, oldest first.
    pub fn connections(&self) -> Vec<Arc<ProxyConnection>> {
        self.network.connections().iter().filter_map(Weak::upgrade).collect()
    }

    /// Breaks all connections; new ones can be made.
    pub fn cut(&self) {
        self.connections().iter().for_each(|connection| connection.cut());
    }

    /// Answers no packet from now on, on open connections or of new ones. The server sees its connections close.
    pub fn lose_power(&self) {
        self.network.is_off.store(true, Ordering::Relaxed);
        self.listener.upgrade().iter().for_each(drop_packets);
        self.connections().iter().for_each(|connection| connection.lose_power());
    }

    /// Accepts connections again, and breaks the dead ones.
    pub fn regain_power(&self) {
        self.network.is_off.store(false, Ordering::Relaxed);
        self.listener.upgrade().iter().for_each(accept_packets);
        self.connections().iter().for_each(|connection| connection.cut_if_dead());
    }

    /// Leads new connections to another port.
    pub fn redirect(&self, target: u16) {
        self.network.target.store(target, Ordering::Relaxed);
    }

    /// The port that new connections lead to.
    pub fn target(&self) -> u16 {
        self.network.target.load(Ordering::Relaxed)
    }

    /// Stops listening, which a dropped proxy does not.
    pub fn close(&self) {
        self.redirect(0);
        self.regain_power();
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
        self.cut();
    }

    /// Replaces the server's bytes by what `edit` returns for them. `None` breaks that connection.
    pub fn edit_answers(&self, edit: impl FnMut(&[u8]) -> Option<Vec<u8>> + Send + 'static) {
        *self.network.edit(true) = Some(Box::new(edit));
    }

    /// The same for the client's bytes.
    pub fn edit_requests(&self, edit: impl FnMut(&[u8]) -> Option<Vec<u8>> + Send + 'static) {
        *self.network.edit(false) = Some(Box::new(edit));
    }

    /// Holds back what either side says, or lets it pass again.
    pub fn stall(&self, is_stalled: bool) {
        self.network.is_stalled.store(is_stalled, Ordering::Relaxed);
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({})", self.port)
    }
}
