//! Receives events: a background task consumes a queue of its own, and passes them to the `Receiver` by a channel.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use celeriac_broker::{
    Connection, Error, Event as Arrival, Inbox, Prefetch, Session, Settlement, Subscription, Topology,
};
use celeriac_protocol::Message;
use celeriac_protocol::codec::Foreign;
use celeriac_protocol::event::Event;
use celeriac_worker::Reconnect;
use celeriac_worker::wall::{exact_utcoffset, now, utcoffset};
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::client_parts::ClientParts;

/// The most messages that wait here unread. Each has one or more events.
const PREFETCH: u16 = 100;
/// The most events that wait for [`Receiver::next`].
const WAITING: usize = 1_000;

/// Receives events (`celery/events/receiver.py`). Created by [`App::events`](crate::App::events).
///
/// It connects at the first call of [`next`](Self::next), and again after each loss of the connection. It
/// misses events that are sent meanwhile. A program that does not keep up loses the oldest events, because
/// the broker drops them after `event_queue_ttl`.
#[derive(Debug)]
#[must_use = "nothing is received before `next()` is called"]
pub struct Receiver {
    app: Arc<ClientParts>,
    routing_key: String,
    wakeup: bool,
    skipped: Arc<AtomicU64>,
    inbox: Option<mpsc::Receiver<Received>>,
}

/// What [`Receiver::next`] returns.
#[derive(Debug)]
pub enum Received {
    /// The connection is established, for the first time or again. Events that are sent from now on arrive.
    Connected,
    /// An event. Its `timestamp` is corrected by the difference between the sender's and our UTC offset, as
    /// in Celery's receiver. Its `clock` is never absent.
    Event {
        /// The event.
        event: Event,
        /// When it was received, in seconds since 1970.
        at: f64,
    },
    /// The connection was lost or could not be established. The next call tries again, after a pause.
    Lost(Error),
}

impl Receiver {
    pub(crate) fn new(app: Arc<ClientParts>) -> Self {
        Receiver { app, routing_key: "#".to_owned(), wakeup: true, skipped: Arc::default(), inbox: None }
    }

    /// Receives only events that match a pattern, for example `worker.heartbeat` or `task.#`. Workers may
    /// send several task events together, as `task.multi`, so `task.failed` would miss some of them.
    pub fn routing_key(self, pattern: impl Into<String>) -> Self {
        Receiver { routing_key: pattern.into(), ..self }
    }

    /// Sets whether to ask all workers for a heartbeat after connecting, so that they are known at once; true
    /// by default.
    pub fn wakeup(self, wakeup: bool) -> Self {
        Receiver { wakeup, ..self }
    }

    /// Waits for the next event or change of the connection. It is safe to drop the future, for example in
    /// `tokio::select!`: no event is lost.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub async fn next(&mut self) -> Received {
        let inbox = self.inbox.get_or_insert_with(|| {
            let (out, inbox) = mpsc::channel(WAITING);
            let id = Uuid::new_v4().to_string();
            let listener = Listener {
                app: self.app.clone(),
                topology: self.app.settings.events.listener(&id, &self.routing_key),
                wakeup: self.wakeup,
                skipped: self.skipped.clone(),
                out,
            };
            tokio::spawn(listener.run());
            inbox
        });
        match inbox.recv().await {
            Some(received) => received,
            // The background task ended with its runtime. The next call starts another one.
            None => {
                self.inbox = None;
                Received::Lost(Error::Lost("the receiver was stopped".to_owned()))
            }
        }
    }

    /// The number of messages, or parts of them, that were skipped because they were no events.
    pub fn skipped(&self) -> u64 {
        self.skipped.load(Relaxed)
    }
}

/// The background task of a receiver. It ends when the receiver is dropped.
struct Listener {
    app: Arc<ClientParts>,
    topology: Topology,
    wakeup: bool,
    skipped: Arc<AtomicU64>,
    out: mpsc::Sender<Received>,
}

impl Listener {
    async fn run(self) {
        let mut reconnect = Reconnect::new(self.app.producer.control_publisher().transport().clone());
        loop {
            let lost = tokio::select! {
                Err(error) = self.listen(&mut reconnect) => error,
                () = self.out.closed() => return,
            };
            tracing::debug!("events: {lost}");
            if self.out.send(Received::Lost(lost)).await.is_err() {
                return;
            }
            let pause = reconnect.pause();
            tokio::select! {
                _ = reconnect.wait(pause) => {}
                () = self.out.closed() => return,
            }
        }
    }

    /// Receives events until the connection is lost.
    async fn listen(&self, reconnect: &mut Reconnect) -> Result<!, Error> {
        let connection = self.app.control_publisher()?.transport().connect().await?;
        let _closed = CloseOnDrop(connection.clone());
        connection.declare(&self.topology.clone().exclusive_where_needed(&*connection)).await?;
        let (session, inbox) = connection.open_session(Prefetch::Session(PREFETCH)).await?;
        session.subscribe(&Subscription::new(&self.topology.queues[0].name)).await?;
        reconnect.reset();
        // This fails if the receiver was dropped, which `run` notices.
        let _ = self.out.send(Received::Connected).await;
        if self.wakeup
            && let Err(error) = self.app.control().heartbeat().await
        {
            tracing::debug!("workers were not asked for a heartbeat: {error}");
        }
        self.forward(&*session, inbox).await
    }

    async fn forward(&self, session: &dyn Session, mut inbox: Inbox) -> Result<!, Error> {
        // The tag of the last delivery, until it is acknowledged.
        let mut unacknowledged = None;
        loop {
            // Deliveries are acknowledged together, as soon as none is left to read.
            let arrival = match inbox.try_recv() {
                Ok(arrival) => Some(arrival),
                Err(_) if let Some(tag) = unacknowledged.take() => {
                    session.settle(&[Settlement::AckThrough(tag)]).await?;
                    continue;
                }
                Err(_) => inbox.recv().await,
            };
            match arrival {
                Some(Arrival::Delivery(delivery)) => {
                    unacknowledged = Some(delivery.tag);
                    self.receive(delivery.message).await;
                }
                Some(Arrival::Lost(error)) => return Err(error),
                Some(Arrival::Cancelled { .. }) | None => {
                    return Err(Error::Lost("the event queue no longer exists".to_owned()));
                }
            }
        }
    }

    async fn receive(&self, message: Message) {
        let accept = self.app.settings.events.accept.with_foreign(Foreign::Approximate);
        let body = match message.decode(&accept) {
            Ok(body) => body,
            Err(error) => return self.skip(&error),
        };
        for event in Event::read_all(body) {
            match event {
                Ok(event) => {
                    // Sending fails if the receiver was dropped, which `run` notices.
                    if self.out.send(self.received(event)).await.is_err() {
                        return;
                    }
                }
                Err(error) => self.skip(&error),
            }
        }
    }

    fn received(&self, mut event: Event) -> Received {
        event.synchronize(self.app.producer.clock());
        if let Some(offset) = event.utcoffset {
            // Offsets are in hours, and usually rounded to whole ones. If the sender's has a fraction, ours is exact
            // too.
            let ours = if offset.fract() == 0.0 { utcoffset().into() } else { exact_utcoffset() };
            event.timestamp -= (offset - ours) * 3600.0;
        }
        Received::Event { event, at: now() }
    }

    fn skip(&self, why: &dyn std::fmt::Display) {
        // A broken sender sends many such messages: only the first and then every hundredth is logged.
        let count = self.skipped.fetch_add(1, Relaxed);
        if count.is_multiple_of(100) {
            tracing::warn!("skipped an invalid event ({} so far): {why}", count + 1);
        }
    }
}

struct CloseOnDrop(Arc<dyn Connection>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        let connection = self.0.clone();
        tokio::spawn(async move { connection.close().await });
    }
}
