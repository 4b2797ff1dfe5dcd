//! Publishes the messages of gossip by watchers in the background.
//!
//! Publishing starts in order. Many messages are published concurrently, because a leader that waited for each one
//! could not serve a thousand workers that start together.
//!
//! A *beat* is the leader's own heartbeat, and the *roster* is its list of all workers. The *membership* is the state
//! machine that decides what is sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use celeriac_broker::Published;
use celeriac_cluster::NodeId;
use celeriac_cluster::heart::Input as HeartInput;
use celeriac_cluster::membership::Input;
use celeriac_cluster::membership::message::{Key, Message, Snapshot};
use celeriac_protocol::{Map, Message as Encoded};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::refusal::Refusal;
use crate::cluster::exchange::{is_refused, publish_encoded};
use crate::cluster::{heart, load};
use crate::shared::Consumer;

/// The most messages that wait for the broker. Further ones are dropped.
const WAITING: usize = 4096;
const CONCURRENCY: usize = 64;
/// If the broker takes longer to accept a message, and has accepted no other one in the meantime, it was blocked.
const BLOCKED: Duration = Duration::from_secs(1);
/// The most beats that wait for the broker's confirmation. More would only arrive late, but one is too few, because the
/// broker may never confirm it.
const BEATS: usize = 2;
/// How long a beat may wait before it is dropped. An older one could make a lost leader look alive.
const STALE: Duration = Duration::from_secs(4);

pub(super) enum Outgoing {
    /// A message on the cluster exchange. If it is `mandatory`, the membership learns whether any queue has got it.
    Message { key: Key, message: Arc<Message>, mandatory: bool },
    /// An event, perhaps on behalf of another worker.
    Event { hostname: Arc<str>, pid: Option<i64>, clock: Option<u64>, kind: &'static str, fields: Map },
    /// The last heartbeats of all members, for a worker that has asked. It is not `mandatory`.
    Load(NodeId, Arc<load::Answer>),
    /// The event `worker-online` once more, because the others believe that this worker is gone.
    Announce,
}

/// What the membership needs to know about a published message, or the broker's refusal of the cluster exchange.
pub(super) type Outcome = Result<Input<'static>, Refusal>;

/// The last roster in encoded form, identified by the leader, its term of office and the roster's version.
type Roster = Mutex<Option<((NodeId, u64, u64), Encoded)>>;

/// Publishes messages until it is dropped.
pub(super) struct Outbox {
    consumer: Arc<Consumer>,
    outgoing: mpsc::Sender<(Instant, Outgoing)>,
    task: JoinSet<()>,
}

impl Outbox {
    pub(super) fn open(consumer: &Arc<Consumer>) -> (Self, mpsc::Receiver<Outcome>) {
        let (outgoing, receiver) = mpsc::channel(WAITING);
        let (outcomes, results) = mpsc::channel(WAITING);
        let mut task = JoinSet::new();
        task.spawn(run(consumer.clone(), receiver, outcomes));
        (Outbox { consumer: consumer.clone(), outgoing, task }, results)
    }

    /// Waits until all messages are published.
    pub(super) async fn close(self) {
        let Outbox { outgoing, mut task, .. } = self;
        drop(outgoing);
        task.join_next().await;
    }

    pub(super) fn send(&self, outgoing: Outgoing) {
        if self.outgoing.try_send((Instant::now(), outgoing)).is_err() {
            drop_one(&self.consumer);
        }
    }
}

/// Counts a dropped message. Workers that miss it ask for its content.
fn drop_one(consumer: &Consumer) {
    if consumer.counters.cluster_dropped.value() == 0 {
        tracing::warn!("gossip: the broker accepts messages too slowly; dropping some cluster messages");
    }
    consumer.counters.cluster_dropped.count();
}

/// Publishes the messages of `outgoing`, each with the time when it was queued, and reports to `outcomes`.
async fn run(
    consumer: Arc<Consumer>,
    mut outgoing: mpsc::Receiver<(Instant, Outgoing)>,
    outcomes: mpsc::Sender<Outcome>,
) {
    let (beats, roster) = (AtomicUsize::new(0), Roster::default());
    let mut under_way = FuturesUnordered::new();
    let mut last_done = Instant::now();
    loop {
        tokio::select! {
            // Publishing of earlier messages starts before the next one is taken, which keeps their order.
            biased;
            Some((began, outcome)) = under_way.next() => {
                let unblocked = (last_done.max(began).elapsed() > BLOCKED).then_some(Ok(Input::Unblocked));
                last_done = Instant::now();
                for outcome in [outcome, unblocked].into_iter().flatten() {
                    let _ = outcomes.send(outcome).await;
                }
            }
            next = outgoing.recv(), if under_way.len() < CONCURRENCY => {
                let Some((since, next)) = next else { break };
                let is_beat = matches!(next, Outgoing::Message { key: Key::Beat, .. });
                if is_beat && beats.load(Ordering::Relaxed) >= BEATS {
                    drop_one(&consumer);
                    continue;
                }
                beats.fetch_add(is_beat.into(), Ordering::Relaxed);
                let (consumer, roster, beats) = (&consumer, &roster, &beats);
                under_way.push(async move {
                    let began = Instant::now();
                    let outcome = send(consumer, roster, since, next).await;
                    beats.fetch_sub(is_beat.into(), Ordering::Relaxed);
                    (began, outcome)
                });
            }
        }
    }
    while under_way.next().await.is_some() {}
}

/// Publishes a message, and returns what the membership needs to know.
async fn send(consumer: &Arc<Consumer>, roster: &Roster, since: Instant, next: Outgoing) -> Option<Outcome> {
    match next {
        Outgoing::Message { message, .. } if is_late(&message, since) => {
            drop_one(consumer);
            None
        }
        Outgoing::Message { key, message, mandatory } => {
            let encoded = encode_once(consumer, &message, roster).await;
            match publish_encoded(consumer, key, message.kind(), encoded, mandatory).await {
                Ok(Published::Returned) if mandatory => Some(Ok(Input::Returned)),
                Ok(Published::Accepted) if mandatory => Some(Ok(Input::Accepted)),
                Ok(_) => None,
                Err(error) if is_refused(&error) => Some(Err(Refusal::new("published to", error))),
                Err(error) => {
                    tracing::debug!("gossip: a {} could not be sent: {error}", message.kind());
                    None
                }
            }
        }
        Outgoing::Event { hostname, pid, clock, kind, fields } => {
            let sent = consumer.events().publish_as(&hostname, pid, clock, kind, fields).await;
            if let Err(error) = sent {
                tracing::warn!("cannot send {kind}: {error}");
            }
            None
        }
        Outgoing::Load(node, answer) => {
            let encoded = answer.encoded(consumer).await;
            if let Err(error) = publish_encoded(consumer, Key::Node(node), load::ANSWER, encoded, false).await
            {
                tracing::debug!("gossip: the load of the members could not be sent: {error}");
            }
            None
        }
        Outgoing::Announce => {
            // The heart, which times this worker's heartbeats, has a timeout only while the worker is online.
            if consumer.cluster.heart().next_timeout().is_some() {
                heart::send(consumer, HeartInput::Start).await;
            }
            None
        }
    }
}

fn is_late(message: &Message, since: Instant) -> bool {
    matches!(message, Message::Beat(_)) && since.elapsed() > STALE
}

/// Encodes a message. The last roster is kept encoded, because many workers may ask for it.
async fn encode_once(consumer: &Consumer, message: &Message, roster: &Roster) -> Result<Encoded, String> {
    let exchange = &consumer.cluster.exchange;
    let Message::Snapshot(Snapshot { node, term, version, .. }) = message else {
        return exchange.encode(message).await;
    };
    let mut last = roster.lock().await;
    if let Some((_, encoded)) = last.as_ref().filter(|(which, _)| *which == (*node, *term, *version)) {
        return Ok(encoded.clone());
    }
    let encoded = exchange.encode(message).await?;
    *last = Some(((*node, *term, *version), encoded.clone()));
    Ok(encoded)
}
