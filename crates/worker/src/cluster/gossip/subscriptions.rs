//! The queues that a worker consumes when it gossips by watchers: its own *mailbox*, and those that it needs as a
//! watcher or as the leader. Each subscription has a number, by which late messages of a closed one are recognized.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Delivery, Error, Offset};
use celeriac_cluster::membership::Subscriptions as Wanted;
use celeriac_cluster::membership::message::Key;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::broker::connection::Mailbox;
use crate::cluster::exchange::is_refused;
use crate::shared::Consumer;

/// The most received messages that wait to be handled.
const WAITING: usize = 64;
/// How much of a stream a new watcher reads from the past.
const REPLAY: Duration = Duration::from_secs(10);

#[allow(clippy::large_enum_variant, reason = "nearly all are deliveries")]
pub(super) enum Received {
    /// A message by the subscription with this number.
    Delivery(u64, Delivery),
    /// The subscription with this number is open.
    Open(u64),
    Refused(Error),
}

/// The consumed queues. After this is dropped, they are closed, at the latest with their connection.
pub(super) struct Subscriptions {
    consumer: Arc<Consumer>,
    /// Whether heartbeats are read from a stream, which also has the recent ones, instead of a queue.
    streams: bool,
    received: mpsc::Sender<Received>,
    own: Open,
    /// The heartbeats and other events of all workers.
    events: Option<Open>,
    /// The messages for all watchers.
    watchers: Option<Open>,
    /// The messages for the leader.
    lead: Option<Open>,
    tasks: JoinSet<()>,
    /// The number of the newest subscription.
    last: u64,
}

/// A queue that is consumed until this is dropped. Each one has a new name, because the previous queue may
/// still exist.
struct Open {
    number: u64,
    _open: oneshot::Sender<()>,
}

impl Subscriptions {
    pub(super) fn new(
        consumer: &Arc<Consumer>,
        mailbox: Mailbox,
        streams: bool,
    ) -> (Self, mpsc::Receiver<Received>) {
        let (received, receiver) = mpsc::channel(WAITING);
        let mut tasks = JoinSet::new();
        let (open, closed) = oneshot::channel();
        tasks.spawn(forward(mailbox, 0, received.clone(), closed));
        let subscriptions = Subscriptions {
            consumer: consumer.clone(),
            streams,
            received,
            own: Open { number: 0, _open: open },
            events: None,
            watchers: None,
            lead: None,
            tasks,
            last: 0,
        };
        (subscriptions, receiver)
    }

    /// Changes the subscriptions, except the one to the mailbox.
    pub(super) fn change(&mut self, wanted: Wanted) {
        while self.tasks.try_join_next().is_some() {}
        if wanted.events != self.events.is_some() {
            self.consumer.cluster.set_receives_events(false);
            self.events = wanted.events.then(|| self.open(None));
        }
        if wanted.watchers != self.watchers.is_some() {
            self.watchers = wanted.watchers.then(|| self.open(Some(Key::Watchers)));
        }
        if wanted.lead != self.lead.is_some() {
            self.lead = wanted.lead.then(|| self.open(Some(Key::Lead)));
        }
    }

    pub(super) async fn close(self) {
        let Subscriptions { mut tasks, own, events, watchers, lead, .. } = self;
        drop((own, events, watchers, lead));
        while tasks.join_next().await.is_some() {}
    }

    /// Whether the subscription with this number is still needed.
    pub(super) fn has(&self, number: u64) -> bool {
        let others = [&self.events, &self.watchers, &self.lead];
        self.own.number == number || others.into_iter().flatten().any(|open| open.number == number)
    }

    pub(super) fn is_events(&self, number: u64) -> bool {
        self.events.as_ref().is_some_and(|open| open.number == number)
    }

    /// Subscribes in the background to a routing key, or to the events of all workers.
    fn open(&mut self, key: Option<Key>) -> Open {
        self.last += 1;
        let (open, mut closed) = oneshot::channel();
        let (number, streams) = (self.last, self.streams);
        let (consumer, received) = (self.consumer.clone(), self.received.clone());
        self.tasks.spawn(async move {
            let reporter = consumer.control_broker().reporter();
            let opened = match key {
                Some(key) => subscribe_to_key(&consumer, key).await,
                None => subscribe_to_events(&consumer, streams).await,
            };
            let mailbox = match opened {
                Ok(mailbox) => mailbox,
                Err(error) if is_refused(&error) => {
                    let _ = received.send(Received::Refused(error)).await;
                    return;
                }
                Err(error) => return reporter.report(error),
            };
            // It may have been closed in the meantime.
            if closed.try_recv() != Err(oneshot::error::TryRecvError::Empty) {
                return mailbox.close().await;
            }
            if received.send(Received::Open(number)).await.is_ok() {
                forward(mailbox, number, received, closed).await;
            }
        });
        Open { number, _open: open }
    }
}

async fn subscribe_to_key(consumer: &Consumer, key: Key) -> Result<Mailbox, Error> {
    let topology = consumer.cluster.exchange.mailbox(&Uuid::new_v4().to_string(), &[key]);
    consumer.control_broker().listen(&topology).await
}

async fn subscribe_to_events(consumer: &Consumer, streams: bool) -> Result<Mailbox, Error> {
    let events = &consumer.settings.events;
    if streams {
        let stream = events.heartbeat_stream();
        match consumer.control_broker().listen_from(&stream, Some(Offset::Ago(REPLAY))).await {
            Err(error) if is_refused(&error) => {
                tracing::warn!("gossip: cannot use the heartbeat stream; falling back to a queue ({error})");
            }
            opened => return opened,
        }
    }
    let topology = events.heartbeats(&Uuid::new_v4().to_string());
    consumer.control_broker().listen(&topology).await
}

async fn forward(
    mut mailbox: Mailbox,
    number: u64,
    received: mpsc::Sender<Received>,
    mut closed: oneshot::Receiver<()>,
) {
    loop {
        tokio::select! {
            biased;
            _ = &mut closed => return mailbox.close().await,
            delivery = mailbox.recv() => {
                let Some(delivery) = delivery else { return };
                let tag = delivery.tag;
                if received.send(Received::Delivery(number, delivery)).await.is_err() {
                    return mailbox.close().await;
                }
                // Acknowledges it with the next batch.
                if mailbox.done_soon(tag).await.is_err() {
                    return;
                }
            }
        }
    }
}
