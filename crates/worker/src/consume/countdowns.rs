//! Keeps the countdowns of a lost connection until the broker shows that it has them. The others run from memory.
//!
//! Celery runs all from memory, and so twice if the broker has them too. These are the proofs:
//!
//! | broker | proof |
//! |---|---|
//! | any | It delivers the message to this worker again. |
//! | Redis | The lease is still there, or another worker has requeued it. |
//! | RabbitMQ | A durable queue has outlasted the loss (`survival.rs`). |
//! | the others | They lease a message until it is deleted, so a durable queue is enough. |

mod survival;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Connection, Error, Session};
use chrono::{DateTime, Utc};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use self::survival::{Marker, is_durable, may_hold};
use crate::acks::AckHandle;
use crate::dispatch::Task;
use crate::request::Request;
use crate::shared::Consumer;

/// For so long after a reconnect, a countdown that is due waits for its proof.
const GRACE: Duration = Duration::from_secs(2);

/// An ETA, a fingerprint and a serial number. The first two are the same for each delivery of a call.
type Key = (DateTime<Utc>, u64, u64);

/// The countdowns that the broker may have lost.
#[derive(Default)]
pub(super) struct Countdowns {
    kept: BTreeMap<Key, Box<Request>>,
    serial: u64,
    /// Otherwise all run from memory, as in Celery.
    pub accepts_proof: bool,
    grace_end: Option<Instant>,
    /// Those whose queues the next connection examines.
    by_queue: HashMap<Arc<str>, Vec<Key>>,
    leases: Vec<Leases>,
    pub marker: Marker,
}

/// The countdowns of one session by their tags, and which of these Redis has lost.
struct Leases {
    keys: Vec<(u64, Key)>,
    vanished: oneshot::Receiver<Vec<u64>>,
}

impl Countdowns {
    /// Keeps one until it is due or delivered again. Its message returns to the queue, if the broker has it.
    pub(super) fn keep(&mut self, mut request: Box<Request>) -> Key {
        self.serial += 1;
        let key = (request.info.headers.eta.unwrap_or_default(), request.fingerprint(), self.serial);
        request.ack = AckHandle::detached();
        self.kept.insert(key, request);
        key
    }

    /// Keeps those of a session that is lost, and begins to look for their proofs.
    pub(super) fn keep_all(
        &mut self,
        requests: impl IntoIterator<Item = Box<Request>>,
        session: &dyn Session,
        consumer: &Consumer,
    ) {
        let (queues, is_rabbitmq) = (consumer.queues.all(), session.can_renew());
        let mut keys = Vec::new();
        for request in requests {
            let (tag, name) = (request.ack.tag().unwrap_or_default(), request.queue().clone());
            let queue = queues.iter().find(|queue| *queue.name() == *name);
            // A policy or RabbitMQ's default may limit the deliveries of a quorum queue.
            let can_be_proven = self.accepts_proof
                && !request.ack.ticket.is_worn
                && is_durable(&request.info, queue, is_rabbitmq);
            let key = self.keep(request);
            if can_be_proven && is_rabbitmq {
                self.by_queue.entry(name).or_default().push(key);
            } else if can_be_proven {
                keys.push((tag, key));
            }
        }
        if keys.is_empty() {
            return;
        }
        match session.find_vanished(keys.iter().map(|(tag, _)| *tag).collect()) {
            Some(vanished) => self.leases.push(Leases { keys, vanished }),
            None => keys.iter().for_each(|(_, key)| drop(self.kept.remove(key))),
        }
    }

    /// Forgets those whose queues have survived. Call it before the queues are declared again.
    pub(super) async fn examine(
        &mut self,
        connection: &dyn Connection,
        consumer: &Consumer,
    ) -> Result<(), Error> {
        self.accepts_proof = consumer.producer.extra_config().skips_repeats();
        if self.marker.has_vanished(connection).await? {
            self.by_queue.clear();
        }
        for (queue, keys) in self.by_queue.clone() {
            if may_hold(connection, &queue, keys.len()).await? {
                keys.iter().for_each(|key| drop(self.kept.remove(key)));
            }
            self.by_queue.remove(&queue);
        }
        Ok(())
    }

    /// Call it when the queues have their consumers.
    pub(super) fn await_proofs(&mut self) {
        self.grace_end = Some(Instant::now() + GRACE);
    }

    /// Forgets the countdown that this delivery replaces.
    #[expect(clippy::borrowed_box, reason = "the machine's tasks are boxes")]
    pub(super) fn note_delivery(&mut self, request: &Box<Request>) {
        let Some(eta) = request.info.headers.eta.filter(|_| self.accepts_proof) else { return };
        let is_same = |kept: &Request| {
            kept.info.origin.queue == request.info.origin.queue
                && kept.info.body.data == request.info.body.data
        };
        let mut similar =
            self.kept.range((eta, request.fingerprint(), 0)..=(eta, request.fingerprint(), u64::MAX));
        if let Some(key) = similar.find(|(_, kept)| is_same(kept)).map(|(key, _)| *key) {
            self.kept.remove(&key);
        }
    }

    fn forget_leased(&mut self) {
        self.leases.retain_mut(|leases| {
            let vanished: HashSet<u64> = match leases.vanished.try_recv() {
                Err(TryRecvError::Empty) => return true,
                answer => answer.into_iter().flatten().collect(),
            };
            for (_, key) in leases.keys.iter().filter(|(tag, _)| !vanished.contains(tag)) {
                self.kept.remove(key);
            }
            false
        });
    }

    /// The next one that is to run from memory now.
    pub(super) fn take_due(&mut self, wall: DateTime<Utc>) -> Option<Box<Request>> {
        self.forget_leased();
        if self.grace_end.take_if(|end| *end <= Instant::now()).is_some() && !self.kept.is_empty() {
            let count = self.kept.len();
            tracing::warn!(
                "The broker may have lost {count} tasks that wait here for their ETA: they run from memory"
            );
        }
        let first = self.kept.first_entry().filter(|_| self.grace_end.is_none())?;
        (first.key().0 <= wall).then(|| first.remove())
    }

    /// When [`take_due`](Self::take_due) may have another one.
    pub(super) fn next_due(&self, wall: DateTime<Utc>) -> Option<Instant> {
        let ((eta, ..), _) = self.kept.first_key_value()?;
        self.grace_end.or_else(|| Instant::now().checked_add((*eta - wall).to_std().unwrap_or_default()))
    }

    /// A copy would run twice if the broker has the message after all, so they end with the worker, as in Celery.
    pub(super) fn give_up(&mut self) {
        self.forget_leased();
        for mut request in std::mem::take(&mut self.kept).into_values() {
            tracing::warn!(
                "Task {} has waited in memory: it is lost unless the broker has it",
                request.info.label()
            );
            request.forget();
        }
    }
}
