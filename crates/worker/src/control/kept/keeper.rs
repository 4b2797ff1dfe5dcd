//! Collects the revokes and pauses that this worker receives by remote control, until `step.rs` has stored them.
//!
//! They go to the *backlog*: the recent requests that the broker keeps for workers that start later. Now and then a
//! worker *folds* the backlog into a summary, a [`Record`].
//!
//! On RabbitMQ the backlog is a queue, the *inbox*, which every command reaches by itself. One worker, the *reader*,
//! answers the starting workers from it. There, a worker adds only what its own program does: the program may *forget*
//! revokes, which undoes them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::ledger::{MAX_NOTES, Note};
use celeriac_broker::lock::lock;
use celeriac_protocol::control::Request;
use celeriac_protocol::control::commands::is_kept;
use celeriac_protocol::{Message, Value};
use tokio::sync::{Notify, watch};

use super::record::{Extent, FORGET, RECORD, Record, pause_in, request};
use crate::base::wall::now;
use crate::request::revokes::MAX_NAMED;
use crate::shared::{Consumer, note_pause};

/// A backlog of this [`weight`] is worth a fold.
pub(super) const LONG_BACKLOG: usize = 200;

/// For so many seconds after a forget, a later revoke may reach the backlog before it. Such a revoke is added again.
const REORDERED: f64 = 60.0;
/// The least time by which an entry follows a forget or a pause, so that it sorts after it. Notes count milliseconds.
const MOMENT: f64 = 0.002;

/// A request for the backlog, with its time in seconds since 1970.
pub(super) type Entry = (f64, Unstored);

#[derive(Clone)]
pub(super) enum Unstored {
    /// A request as it was received, with its signature.
    Heard(Box<Message>),
    /// A request that this worker has made.
    Own(Request),
}

/// The state of keeping revokes that outlives connections.
#[derive(Default)]
pub(crate) struct Keeper {
    /// An entry stays until the broker has it.
    pub(super) unstored: watch::Sender<VecDeque<Entry>>,
    /// The time of this worker's last forget.
    forgotten: Mutex<f64>,
    /// The time of the last entry that pauses or resumes a queue.
    switched: Mutex<f64>,
    /// The pauses and resumes received on this connection, by queue. They win over the kept ones, which may be older.
    pub(super) heard: Mutex<BTreeMap<String, bool>>,
    /// The broker does not let this worker keep anything.
    pub(super) is_refused: AtomicBool,
    /// Notified when a read fails and the next is likely to fail too, as on a broker that is full.
    pub(super) read_stalled: Notify,
    /// The weight that the backlog has gained since `has_grown` was last notified.
    growth: AtomicUsize,
    /// Notified when the backlog may be long enough for a fold.
    pub(super) has_grown: Notify,
    /// On RabbitMQ: notified when this worker has asked, and the inbox has no reader.
    pub(super) needs_reader: Notify,
    /// On RabbitMQ: gets `None` for each answer, or the reason why none will come.
    pub(super) answers: watch::Sender<Option<Error>>,
    /// On other brokers: the notes that folds have left, as last read. While these are the same, so is the summary.
    pub(super) folds: Mutex<Vec<Note>>,
}

/// What a request of this size costs the worker that reads the backlog, where a short one costs 1.
pub(super) fn weight(bytes: usize) -> usize {
    1 + bytes / 1000
}

pub(super) fn why_unsupported(consumer: &Consumer) -> Option<&'static str> {
    if !consumer.control_broker().transport.capabilities().ledgers {
        Some("it needs RabbitMQ, Redis, PostgreSQL or SQLite, also as celeriac_control_url")
    } else {
        (!consumer.settings.enable_remote_control).then_some("remote control is off")
    }
}

pub(super) fn has_inbox(consumer: &Consumer) -> bool {
    consumer.control_broker().transport.quirks().speaks_amqp
}

impl Keeper {
    /// Takes note of a request to any worker. Returns it, unless it is the answer of the inbox's reader (`RECORD`).
    pub(in crate::control) fn hear(
        &self,
        consumer: &Consumer,
        request: Request,
        message: &Message,
    ) -> Option<Request> {
        if !consumer.app.policy.keeps_revokes || why_unsupported(consumer).is_some() {
            return Some(request);
        }
        if request.method == RECORD {
            let mut record = Record::new(&consumer.settings, Extent::of(consumer));
            record.apply(request, now(), now());
            self.take_answer(consumer, &mut record);
            return None;
        }
        let (is_kept, has_inbox) = (is_kept(&request.method), has_inbox(consumer));
        // Only revokes, pauses and resumes are kept, but an inbox also fills with all other commands.
        if is_kept || has_inbox {
            self.grow(message);
        }
        if is_kept && (!has_inbox || self.has_just_forgotten()) {
            self.add(Unstored::Heard(Box::new(message.clone())));
        }
        if let Some((queue, is_paused)) = pause_in(&request) {
            note_pause(&mut lock(&self.heard), queue, is_paused);
            let mut switched = lock(&self.switched);
            *switched = now().max(*switched + MOMENT);
        }
        Some(request)
    }

    pub(super) fn take_answer(&self, consumer: &Consumer, record: &mut Record) {
        self.give(consumer, record);
        self.answers.send_replace(None);
    }

    /// Applies the revokes and the pauses of a record to this worker.
    pub(super) fn give(&self, consumer: &Consumer, record: &mut Record) {
        record.give_to(&consumer.revokes, now());
        let heard = lock(&self.heard);
        for (queue, is_paused) in record.pauses.iter().filter(|(queue, _)| !heard.contains_key(*queue)) {
            consumer.queues.set_paused(queue, *is_paused);
        }
    }

    /// Notes that the program has undone the revokes of these ids, while `left` ids stay revoked. If none stays and the
    /// list is long, the request names no ids, which undoes all.
    pub(super) fn forget(&self, ids: &[String], left: usize) {
        let mut sorted = ids.to_vec();
        sorted.sort();
        let named = (left > 0 || ids.len() <= MAX_NAMED)
            .then(|| ("task_id", Value::List(sorted.into_iter().map(Value::from).collect())));
        self.add(Unstored::Own(request(FORGET, named)));
        *lock(&self.forgotten) = now();
    }

    /// Stores a revoke again after a recent forget. A revoke may overtake commands that arrived before it (`order.rs`),
    /// and a forget by one of these must not undo it.
    pub(in crate::control) fn revoke_again(&self, ids: Value) {
        if self.has_just_forgotten() {
            self.add(Unstored::Own(request("revoke", [("task_id", ids)])));
        }
    }

    fn has_just_forgotten(&self) -> bool {
        now() < *lock(&self.forgotten) + REORDERED
    }

    /// Waits until the broker has all that this worker has heard, for a limited time.
    pub(in crate::control) async fn until_stored(&self, limit: Duration) {
        if !self.unstored.borrow().is_empty() {
            let _ = tokio::time::timeout(limit, self.unstored.subscribe().wait_for(VecDeque::is_empty)).await;
        }
    }

    fn grow(&self, message: &Message) {
        let weight = weight(message.body.len());
        if self.growth.fetch_add(weight, Ordering::Relaxed) + weight >= LONG_BACKLOG {
            self.growth.store(0, Ordering::Relaxed);
            self.has_grown.notify_one();
        }
    }

    fn add(&self, entry: Unstored) {
        if self.is_refused.load(Ordering::Relaxed) {
            return;
        }
        let time = now().max(lock(&self.forgotten).max(*lock(&self.switched)) + MOMENT);
        self.unstored.send_modify(|entries| {
            if entries.len() < MAX_NOTES {
                entries.push_back((time, entry));
                if entries.len() == MAX_NOTES {
                    tracing::warn!(
                        "The broker has yet to store {MAX_NOTES} revokes, and will miss further ones"
                    );
                }
            }
        });
    }
}
