//! The transport of `memory://`, with the switches by which tests imitate a broker's failures.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, LazyLock, Mutex};

use async_trait::async_trait;
use celeriac_protocol::Message;

use super::broker::Broker;
use super::connection::MemoryConnection;
use crate::description::{Check, Description, Quirks};
use crate::lock::lock;
use crate::{Capabilities, Connection, Error, Transport};

pub static DESCRIPTION: Description = Description {
    title: "a broker in memory",
    schemes: &["memory"],
    urls: &["memory://"],
    capabilities: Capabilities {
        priorities: true,
        expiry: true,
        dead_letters: true,
        fanout_queues: true,
        kept_places: true, // an acknowledged delivery can still count towards the prefetch limit
        ledgers: true,
        ..Capabilities::NONE
    },
    lacks: &[],
    read_settings: |_, _| Ok(()),
    check: Check::Unreachable, // `celeriac check` warns that no other process reaches this broker
    quirks: Quirks::NONE,
};

/// The named brokers. They exist until the process ends.
static BROKERS: LazyLock<Mutex<HashMap<String, Arc<Broker>>>> = LazyLock::new(Mutex::default);

/// A broker in memory. Clones use the same broker.
#[derive(Clone)]
pub struct MemoryTransport {
    name: String,
    broker: Arc<Broker>,
}

impl MemoryTransport {
    /// Creates a broker for this transport and its clones.
    pub fn new() -> Self {
        MemoryTransport { name: String::new(), broker: Arc::default() }
    }

    /// The broker with this name, for `memory://name`. The first call creates it, and it exists until the
    /// process ends.
    pub fn named(name: impl Into<String>) -> Self {
        let name = name.into();
        let mut brokers = lock(&BROKERS);
        let broker = brokers.entry(name.clone()).or_default().clone();
        MemoryTransport { name, broker }
    }

    /// Applies prefetch limits to each consumed queue, as RabbitMQ does, instead of to the whole session.
    pub fn counting_by_queue(self) -> Self {
        self.broker.lock().counts_by_queue = true;
        self
    }

    /// Ends the consumers of a queue and requeues what they have not settled, as RabbitMQ does with a quorum
    /// queue after its `consumer_timeout`.
    pub fn time_out(&self, queue: &str) {
        self.broker.lock().time_out(queue);
    }

    /// Whether a queue has messages that wait, or that a consumer has not settled.
    pub fn has_messages(&self, queue: &str) -> bool {
        self.has_message_where(queue, |_| true)
    }

    /// Whether one of those messages meets a condition, which must not use the broker.
    pub fn has_message_where(&self, queue: &str, mut condition: impl FnMut(&Message) -> bool) -> bool {
        let state = self.broker.lock();
        let waiting = state.queues.get(queue).into_iter().flat_map(|queue| queue.waiting());
        let held = state.sessions.values().flat_map(|session| session.held.values());
        let unsettled = held.filter(|held| &*held.queue == queue).filter_map(|held| held.unsettled.as_ref());
        waiting.chain(unsettled.map(|(_, entry)| entry)).any(|entry| condition(&entry.message))
    }

    /// Closes every connection, as when the broker is lost. Queues and messages stay, and unsettled
    /// deliveries are requeued.
    pub fn sever(&self) {
        self.broker.lock().sever("the broker closed the connection");
    }

    /// Stops the broker: every connection is lost, and none can be opened until [`resume`](Self::resume).
    pub fn halt(&self) {
        let mut state = self.broker.lock();
        state.down = true;
        state.sever("the broker went down");
    }

    /// Starts the broker again after [`halt`](Self::halt).
    pub fn resume(&self) {
        self.broker.lock().down = false;
    }
}

impl Default for MemoryTransport {
    fn default() -> Self {
        MemoryTransport::new()
    }
}

impl fmt::Debug for MemoryTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryTransport({})", self.display_url())
    }
}

#[async_trait]
impl Transport for MemoryTransport {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn display_url(&self) -> String {
        format!("memory://{}", self.name)
    }

    fn description(&self) -> Option<&'static Description> {
        Some(&DESCRIPTION)
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        MemoryConnection::open(&self.broker, || self.display_url())
    }

    async fn is_reachable(&self) -> bool {
        !self.broker.lock().down
    }
}
