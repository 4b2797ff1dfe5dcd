//! An open connection to Redis, and what its socket shows of the server's health.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use redis::aio::MultiplexedConnection;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::traffic::Traffic;

/// Dereferences to a [`MultiplexedConnection`] for commands. The socket closes when the last clone
/// is dropped, also if the server still owes an answer.
#[derive(Debug, Clone)]
pub struct Connection {
    commands: MultiplexedConnection,
    socket: Arc<Socket>,
}

#[derive(Debug)]
struct Socket {
    traffic: Traffic,
    /// Its sender is dropped when the socket closes.
    is_open: watch::Receiver<()>,
    /// The tasks that serve the socket and renew the login. Dropping the set aborts them.
    tasks: Mutex<JoinSet<()>>,
}

impl Connection {
    pub(crate) fn new(
        commands: MultiplexedConnection,
        traffic: Traffic,
        is_open: watch::Receiver<()>,
        tasks: JoinSet<()>,
    ) -> Self {
        Connection { commands, socket: Arc::new(Socket { traffic, is_open, tasks: Mutex::new(tasks) }) }
    }

    /// Whether its health check has found that Redis keeps all clients waiting.
    pub fn is_blocked(&self) -> bool {
        self.socket.traffic.record().is_blocked
    }

    /// For how long nothing has arrived in answer to a request.
    pub fn silence(&self) -> Duration {
        self.socket.traffic.record().asked.map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Whether anything has arrived since then.
    pub fn has_heard_since(&self, time: Instant) -> bool {
        self.socket.traffic.record().heard > time
    }

    /// Closes the socket, which ends the calls of all clones.
    pub fn abort(&self) {
        lock(&self.socket.tasks).abort_all();
    }

    /// The error with which the socket has failed. `None` while it works, and when Redis has closed it in order.
    pub fn failure(&self) -> Option<String> {
        self.socket.traffic.record().failure.clone()
    }

    /// Waits until the socket is closed, without keeping it open.
    pub fn closed(&self) -> impl Future<Output = ()> + use<> {
        let mut is_open = self.socket.is_open.clone();
        async move { _ = is_open.changed().await }
    }
}

impl Deref for Connection {
    type Target = MultiplexedConnection;

    fn deref(&self) -> &MultiplexedConnection {
        &self.commands
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut MultiplexedConnection {
        &mut self.commands
    }
}
