//! Connections and sessions over a link. On a metered one they behave more like RabbitMQ's.

use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::description::Quirks;
use celeriac_broker::ledger::{Leave, Ledger, Note, Purpose, Rows};
use celeriac_broker::parts::{Leases, Marks, Notes};
use celeriac_broker::{
    self as broker, Address, Binding, Capabilities, Claim, Connection, ConnectionState, Error, Inbox,
    Prefetch, Published, Queue, QueueLoad, Session, Settlement, Subscription, Topology, Transport,
};
use celeriac_protocol::Message;
use futures_util::FutureExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::journal::{Event, call_in, note};
use super::link::Link;
use super::meter::{Request, label};

/// It ends before the broker closes a silent connection.
const CLAIM: Duration = Duration::from_secs(4);

fn reset() -> Error {
    Error::Lost("the connection was reset".to_owned())
}

#[async_trait]
impl Transport for Link {
    fn name(&self) -> &'static str {
        "simulated"
    }

    fn display_url(&self) -> String {
        "simulated://broker".to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { durable: true, ledgers: true, ..self.broker.state().memory.capabilities() }
    }

    fn quirks(&self) -> Quirks {
        Quirks { logs_missing_queues: self.meter.is_some(), ..Quirks::NONE }
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        self.reach(self.count(Request::Connect)).await;
        if self.is_dead() {
            return Err(reset());
        }
        let state = self.broker.state();
        let inner = state.memory.connect().await?;
        self.connections.lock().unwrap().push(Arc::downgrade(&inner));
        let (restarts, losses) = (state.restarts, state.losses);
        Ok(Arc::new(Wire { link: self.clone(), inner, restarts, losses, silences: Arc::default() }))
    }
}

#[derive(Clone)]
struct Wire {
    link: Link,
    inner: Arc<dyn Connection>,
    /// The broker's counts when it opened.
    restarts: u32,
    losses: u32,
    /// The times in which it waits for the next answer of a metered broker.
    silences: Arc<Mutex<Vec<Range<Instant>>>>,
}

impl Wire {
    fn is_open(&self) -> bool {
        tokio::task::unconstrained(self.inner.closed()).now_or_never().is_none()
    }

    async fn ask<T>(
        &self,
        request: Request<'_>,
        answer: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.check()?;
        let served = self.link.count(request);
        self.await_answer(served);
        self.link.reach(served).await;
        let answer = answer.await;
        self.link.travel().await;
        if self.is_open() { answer } else { Err(reset()) }
    }

    fn await_answer(&self, served: Option<Instant>) {
        let (mut silences, now) = (self.silences.lock().unwrap(), Instant::now());
        silences.retain(|silence| silence.end > now);
        let start = silences.last().map_or(now, |silence| silence.end);
        silences.extend(served.map(|end| start..end));
    }

    /// In a fleet, a settlement waits for no answer.
    async fn tell(&self, settling: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
        if self.link.meter.is_none() {
            return self.ask(Request::Other("settle"), settling).await;
        }
        self.check()?;
        self.link.count(Request::Other("settle"));
        settling.await
    }

    /// A closed connection costs a metered broker nothing.
    fn check(&self) -> Result<(), Error> {
        if self.link.meter.is_none() || self.is_open() { Ok(()) } else { Err(reset()) }
    }

    async fn send(&self, address: &Address, message: Message) -> Result<Published, Error> {
        let publishing = async {
            let published = self.inner.publish(address, message.clone()).await?;
            if let Some(call) = call_in(&message) {
                note(Event::Published { process: self.link.process, call });
            }
            let accepts_all = self.link.meter.as_ref().is_some_and(|meter| meter.accepts_all());
            Ok(if accepts_all { Published::Accepted } else { published })
        };
        self.ask(Request::Publish(&message), publishing).await
    }

    async fn close_with(&self, closing: impl Future<Output = ()>) {
        if self.check().is_ok() {
            self.link.reach(self.link.count(Request::Other("close"))).await;
        }
        closing.await;
    }

    async fn forward(self, mut from: Inbox, to: mpsc::UnboundedSender<broker::Event>) {
        let mut events = Vec::new();
        while from.recv_many(&mut events, usize::MAX).await > 0 {
            // The broker in memory stops one connection after another, and passes their messages on meanwhile.
            if self.link.broker.state().restarts > self.restarts {
                break;
            }
            self.link.travel().await;
            for event in events.drain(..) {
                match &event {
                    broker::Event::Lost(_) => break,
                    broker::Event::Cancelled { .. } => {}
                    broker::Event::Delivery(delivery) => {
                        self.link.wake();
                        self.link.meter.iter().for_each(|meter| meter.deliver(&delivery.message));
                        if let Some(call) = call_in(&delivery.message) {
                            note(Event::Delivered { process: self.link.process, call });
                        }
                    }
                }
                drop(to.send(event));
            }
        }
        if !self.is_open() {
            self.link.travel().await;
            drop(to.send(broker::Event::Lost(reset())));
        }
    }

    async fn renew_claim(self, claim: Weak<Claim>) {
        while let Some(claim) = claim.upgrade().filter(|_| self.is_open()) {
            if !self.link.is_stalled() {
                claim.extend(Instant::now() + CLAIM);
            }
            drop(claim);
            sleep(CLAIM / 2).await;
            self.link.travel().await;
        }
    }
}

#[async_trait]
impl Connection for Wire {
    async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        self.ask(Request::Declare(topology), self.inner.declare(topology)).await
    }

    async fn publish(&self, address: &Address, mut message: Message) -> Result<Published, Error> {
        if self.link.meter.is_none() {
            return self.send(address, message).await;
        }
        label(address, &mut message);
        // The broker also reads a message whose sender has given up.
        let (wire, address) = (self.clone(), address.clone());
        tokio::spawn(async move { wire.send(&address, message).await }).await.unwrap()
    }

    async fn open_session(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        let (inner, events) =
            self.ask(Request::Other("open_session"), self.inner.open_session(prefetch)).await?;
        let (sender, inbox) = mpsc::unbounded_channel();
        tokio::spawn(self.clone().forward(events, sender));
        Ok((Arc::new(Channel { wire: self.clone(), inner }), inbox))
    }

    async fn queue_len(&self, queue: &str) -> Result<u64, Error> {
        self.ask(Request::Other("queue_len"), self.inner.queue_len(queue)).await
    }

    async fn queue_load(&self, queue: &str) -> Result<QueueLoad, Error> {
        self.ask(Request::Other("queue_len"), self.inner.queue_load(queue)).await
    }

    async fn declare_and_count(&self, queue: &Queue) -> Result<QueueLoad, Error> {
        self.ask(Request::Other("queue_len"), self.inner.declare_and_count(queue)).await
    }

    async fn purge(&self, queue: &str) -> Result<u64, Error> {
        self.ask(Request::Other("purge"), self.inner.purge(queue)).await
    }

    async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        self.ask(Request::Other("delete_queue"), self.inner.delete_queue(queue)).await
    }

    async fn bindings(&self) -> Result<Vec<Binding>, Error> {
        self.ask(Request::Other("bindings"), self.inner.bindings()).await
    }

    async fn hold(&self, _: &str, _: Purpose) -> Result<(Box<dyn Ledger>, Rows), Error> {
        Err(Error::Unsupported { transport: "broker's", what: "keep a schedule" })
    }

    async fn hold_or_wait(
        &self,
        name: &str,
        purpose: Purpose,
        waiting: &(dyn Fn() + Send + Sync),
    ) -> Result<(Box<dyn Ledger>, Rows), Error> {
        self.ask(Request::Other("hold"), self.inner.hold_or_wait(name, purpose, waiting)).await
    }

    async fn peek(&self, name: &str) -> Result<Option<Rows>, Error> {
        let bytes = self.inner.peek(name).await?.iter().flat_map(Rows::values).map(String::len).sum();
        self.ask(Request::Read(bytes), self.inner.peek(name)).await
    }

    fn ledger_notes(&self) -> Option<&dyn Notes> {
        Some(self)
    }

    fn marks(&self) -> Option<&dyn Marks> {
        self.link.meter.is_none().then_some(self)
    }

    fn state(&self) -> ConnectionState {
        match self.link.meter {
            None => ConnectionState::Unknown,
            Some(_) if self.is_open() => ConnectionState::Open,
            Some(_) => ConnectionState::Dead,
        }
    }

    fn silence(&self) -> Duration {
        let silences = self.silences.lock().unwrap();
        let current = silences.iter().find(|silence| silence.contains(&Instant::now()));
        current.map_or(Duration::ZERO, |silence| silence.start.elapsed())
    }

    async fn closed(&self) -> Error {
        self.inner.closed().await;
        self.link.travel().await;
        reset()
    }

    async fn close(&self) {
        self.close_with(self.inner.close()).await;
    }
}

#[async_trait]
impl Notes for Wire {
    async fn leave_note(&self, ledger: &str, note: &Note, when: Leave) -> Result<(), Error> {
        self.ask(Request::Other("notes"), self.inner.ledger_notes().unwrap().leave_note(ledger, note, when))
            .await
    }

    async fn notes(&self, ledger: &str) -> Result<Vec<Note>, Error> {
        let bytes =
            self.inner.ledger_notes().unwrap().notes(ledger).await?.iter().map(|note| note.text.len()).sum();
        self.ask(Request::Read(bytes), self.inner.ledger_notes().unwrap().notes(ledger)).await
    }

    async fn remove_notes(&self, ledger: &str, notes: &[Note]) -> Result<(), Error> {
        self.ask(Request::Other("notes"), self.inner.ledger_notes().unwrap().remove_notes(ledger, notes))
            .await
    }
}

#[async_trait]
impl Marks for Wire {
    async fn mark(&self) -> Result<Option<String>, Error> {
        self.ask(Request::Other("mark"), async { Ok(Some(self.link.broker.state().restarts.to_string())) })
            .await
    }

    async fn has_mark(&self, mark: &str) -> Result<bool, Error> {
        Ok(self.mark().await?.as_deref() == Some(mark))
    }

    async fn stamp(&self, _: &str, _: u64) -> Result<Option<u64>, Error> {
        Ok(None)
    }
}

struct Channel {
    wire: Wire,
    inner: Arc<dyn Session>,
}

#[async_trait]
impl Session for Channel {
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error> {
        self.wire.ask(Request::Other("subscribe"), self.inner.subscribe(subscription)).await
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        self.wire.ask(Request::Other("unsubscribe"), self.inner.unsubscribe(queue)).await
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        self.wire.ask(Request::Other("set_prefetch"), self.inner.set_prefetch(prefetch)).await
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        self.wire.tell(self.inner.settle(settlements)).await
    }

    async fn settle_within(&self, settlements: &[Settlement], limit: Prefetch) -> Result<(), Error> {
        self.wire.tell(self.inner.settle_within(settlements, limit)).await
    }

    fn claim(&self) -> Option<Arc<Claim>> {
        if self.wire.link.meter.is_some() {
            return None;
        }
        let claim = Arc::default();
        tokio::spawn(self.wire.clone().renew_claim(Arc::downgrade(&claim)));
        Some(claim)
    }

    fn leases(&self) -> Option<&dyn Leases> {
        Some(self)
    }

    async fn close(&self) {
        self.wire.close_with(self.inner.close()).await;
    }
}

impl Leases for Channel {
    fn find_vanished(&self, tags: Vec<u64>) -> Option<oneshot::Receiver<Vec<u64>>> {
        let (answer, vanished) = oneshot::channel();
        let has_forgotten = self.wire.link.broker.state().losses > self.wire.losses;
        answer.send(if has_forgotten { tags } else { Vec::new() }).ok()?;
        Some(vanished)
    }

    fn publication(&self, _: u64) -> Option<String> {
        None
    }

    fn held_row(&self, _: u64) -> Option<broker::HeldRow> {
        None
    }

    fn may_roll_back(&self) -> bool {
        false
    }

    fn hand_over(&self, _: broker::AskUnsettled) {}
}
