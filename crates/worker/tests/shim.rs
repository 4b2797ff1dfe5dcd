//! A transport that adds faults of real brokers to the in-memory one.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::{
    Address, Binding, Capabilities, Claim, Connection, Error, Inbox, MemoryTransport, Prefetch, Published,
    Session, Settlement, Subscription, Topology, Transport,
};
use celeriac_protocol::Message;
use tokio::sync::watch;

/// A broker with a fault.
pub struct Shim {
    inner: MemoryTransport,
    faults: Arc<Faults>,
}

#[derive(Default)]
struct Faults {
    forgets: AtomicBool,
    is_deleting: AtomicBool,
    stalls: AtomicBool,
    lags: AtomicBool,
    is_busy: bool,
    is_slow: bool,
    holds: watch::Sender<bool>,
    refuses: Mutex<Option<Refused>>,
    dead: AtomicBool,
    connections: Mutex<Vec<Arc<dyn Connection>>>,
    keeps_no_places: bool,
    is_full: bool,
    /// The answer to messages for a queue.
    errors: Mutex<Option<(&'static str, Error)>>,
    refusals: AtomicUsize,
    seen: Mutex<Vec<String>>,
    sessions: AtomicUsize,
    claim: Option<Arc<Claim>>,
}

/// An operation that the broker refuses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// Declaring the cluster exchange.
    Declare,
    /// Publishing on the cluster exchange.
    Publish,
    /// Declaring a queue for the events of other workers.
    Hear,
}

impl Shim {
    /// Confirms the first subscription to the queue `celery`, but never delivers to it.
    pub fn forgetful(inner: MemoryTransport) -> Self {
        let faults = Faults { forgets: true.into(), ..Faults::default() };
        Shim { inner, faults: Arc::new(faults) }
    }

    /// Its sessions have this claim, and take a moment to settle.
    pub fn with_claim(inner: MemoryTransport, claim: Arc<Claim>) -> Self {
        let faults = Faults { claim: Some(claim), lags: true.into(), ..Faults::default() };
        Shim { inner, faults: Arc::new(faults) }
    }

    /// Still deletes the queue `celery` during its first declaration and subscription.
    pub fn deleting(inner: MemoryTransport) -> Self {
        let faults = Faults { is_deleting: true.into(), ..Faults::default() };
        Shim { inner, faults: Arc::new(faults) }
    }

    /// Accepts no messages until [`flow`](Self::flow), like a broker that is short of memory.
    pub fn stalling(inner: MemoryTransport) -> Self {
        let shim = Shim { inner, faults: Arc::default() };
        shim.stall();
        shim
    }

    /// Settles messages slowly.
    pub fn lagging(inner: MemoryTransport) -> Self {
        let faults = Faults { lags: true.into(), ..Faults::default() };
        Shim { inner, faults: Arc::new(faults) }
    }

    /// Needs half a second to declare a queue, like a broker on which many workers start.
    pub fn busy(inner: MemoryTransport) -> Self {
        Shim { inner, faults: Arc::new(Faults { is_busy: true, ..Faults::default() }) }
    }

    /// Needs two seconds for a large message.
    pub fn slow(inner: MemoryTransport) -> Self {
        Shim { inner, faults: Arc::new(Faults { is_slow: true, ..Faults::default() }) }
    }

    /// Refuses all messages, like a full Redis.
    pub fn full(inner: MemoryTransport) -> Self {
        Shim { inner, faults: Arc::new(Faults { is_full: true, ..Faults::default() }) }
    }

    /// Does not support that acknowledged tasks keep their slots, like most brokers.
    pub fn plain(inner: MemoryTransport) -> Self {
        Shim { inner, faults: Arc::new(Faults { keeps_no_places: true, ..Faults::default() }) }
    }

    /// The distinct operations so far, in the order of their first use.
    pub fn seen(&self) -> Vec<String> {
        self.faults.seen.lock().unwrap().clone()
    }

    pub fn stall(&self) {
        self.faults.stalls.store(true, Ordering::Relaxed);
    }

    /// A broker without faults at first.
    pub fn sound(inner: MemoryTransport) -> Self {
        Shim { inner, faults: Arc::default() }
    }

    /// Refuses an operation from now on.
    pub fn refuse(&self, what: Refused) {
        *self.faults.refuses.lock().unwrap() = Some(what);
    }

    /// Answers all messages for a queue with this error, or with none any more.
    pub fn answer(&self, queue: &'static str, error: Option<Error>) {
        *self.faults.errors.lock().unwrap() = error.map(|error| (queue, error));
    }

    /// How often it has answered so.
    pub fn refusals(&self) -> usize {
        self.faults.refusals.load(Ordering::Relaxed)
    }

    /// Holds messages back until [`release`](Self::release).
    pub fn hold(&self) {
        self.faults.holds.send_replace(true);
    }

    pub fn release(&self) {
        self.faults.holds.send_replace(false);
    }

    /// Cuts off the worker that uses it, like a SIGKILL.
    pub async fn kill(&self) {
        self.faults.dead.store(true, Ordering::Relaxed);
        self.cut().await;
    }

    /// Closes its connections.
    pub async fn cut(&self) {
        let connections = std::mem::take(&mut *self.faults.connections.lock().unwrap());
        for connection in connections {
            connection.close().await;
        }
    }

    /// Accepts messages that are published from now on.
    pub fn flow(&self) {
        self.faults.stalls.store(false, Ordering::Relaxed);
    }
}

impl std::fmt::Debug for Shim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shim").field("inner", &self.inner).finish_non_exhaustive()
    }
}

impl Faults {
    fn see(&self, what: String) {
        let mut seen = self.seen.lock().unwrap();
        if !seen.contains(&what) {
            seen.push(what);
        }
    }

    fn check(&self, what: Refused, name: &str) -> Result<(), Error> {
        let concerned = if what == Refused::Hear { "celeryev." } else { "celeriac.cluster." };
        if name.starts_with(concerned) && *self.refuses.lock().unwrap() == Some(what) {
            return Err(Error::AccessRefused { broker: "shim".to_owned(), reason: name.to_owned() });
        }
        Ok(())
    }
}

#[async_trait]
impl Transport for Shim {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn display_url(&self) -> String {
        self.inner.display_url()
    }

    fn capabilities(&self) -> Capabilities {
        let inner = self.inner.capabilities();
        Capabilities {
            kept_places: inner.kept_places && !self.faults.keeps_no_places,
            ledgers: false,
            ..inner
        }
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        if self.faults.dead.load(Ordering::Relaxed) {
            return Err(Error::Connect { broker: "shim".to_owned(), reason: "dead".to_owned() });
        }
        let inner = self.inner.connect().await?;
        self.faults.see("connect".to_owned());
        self.faults.connections.lock().unwrap().push(inner.clone());
        Ok(Arc::new(ShimConnection { inner, faults: self.faults.clone() }))
    }
}

struct ShimConnection {
    inner: Arc<dyn Connection>,
    faults: Arc<Faults>,
}

#[async_trait]
impl Connection for ShimConnection {
    async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        for exchange in &topology.exchanges {
            self.faults.check(Refused::Declare, &exchange.name)?;
        }
        for queue in &topology.queues {
            self.faults.check(Refused::Hear, &queue.name)?;
        }
        if self.faults.is_busy && !topology.queues.is_empty() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        self.inner.declare(topology).await
    }

    async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        if self.faults.is_slow && message.body.len() > 10_000 {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        if self.faults.stalls.load(Ordering::Relaxed) {
            return std::future::pending().await;
        }
        let error = self.faults.errors.lock().unwrap().clone();
        if let Some((_, error)) = error.filter(|(queue, _)| *queue == address.routing_key) {
            self.faults.refusals.fetch_add(1, Ordering::Relaxed);
            return Err(error);
        }
        if self.faults.is_full {
            return Err(Error::NotAccepted("full".to_owned()));
        }
        self.faults.check(Refused::Publish, &address.exchange)?;
        let mut holds = self.faults.holds.subscribe();
        let _ = holds.wait_for(|holds| !holds).await;
        self.faults.see(format!("publish {} {}", address.exchange, address.routing_key));
        self.inner.publish(address, message).await
    }

    async fn open_session(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        let (inner, inbox) = self.inner.open_session(prefetch).await?;
        self.faults.see(format!("session {}", self.faults.sessions.fetch_add(1, Ordering::Relaxed)));
        Ok((Arc::new(ShimSession { inner, faults: self.faults.clone() }), inbox))
    }

    async fn queue_len(&self, queue: &str) -> Result<u64, Error> {
        self.inner.queue_len(queue).await
    }

    async fn purge(&self, queue: &str) -> Result<u64, Error> {
        self.inner.purge(queue).await
    }

    async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        self.inner.delete_queue(queue).await
    }

    async fn bindings(&self) -> Result<Vec<Binding>, Error> {
        self.inner.bindings().await
    }

    async fn closed(&self) -> Error {
        self.inner.closed().await
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}

struct ShimSession {
    inner: Arc<dyn Session>,
    faults: Arc<Faults>,
}

#[async_trait]
impl Session for ShimSession {
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error> {
        if subscription.queue == "celery" && self.faults.forgets.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        if subscription.queue == "celery" && self.faults.is_deleting.swap(false, Ordering::Relaxed) {
            return Err(Error::NotFound("celery".to_owned()));
        }
        self.faults.see(format!("consume {}", subscription.queue));
        self.inner.subscribe(subscription).await
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        self.inner.unsubscribe(queue).await
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        self.faults.see(format!("{prefetch:?}"));
        self.inner.set_prefetch(prefetch).await
    }

    fn claim(&self) -> Option<Arc<Claim>> {
        self.faults.claim.clone()
    }

    fn counts_by_queue(&self) -> bool {
        self.inner.counts_by_queue()
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        if self.faults.lags.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.inner.settle(settlements).await
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}
