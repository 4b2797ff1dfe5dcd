//! What the mailbox has heard, and the worker has yet to store. It outlives connections.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::ledger::{MAX_NOTES, Note};
use celeriac_protocol::control::Request;
use celeriac_protocol::{Message, Value};
use tokio::sync::{Notify, watch};

use super::record::{FORGET, RECORD, REVOKING, Record, request};
use crate::base::lock::lock;
use crate::base::wall::now;
use crate::request::revokes::MAX_NAMED;
use crate::shared::Consumer;

/// A backlog of this [`weight`] is worth a fold.
pub(super) const LONG_BACKLOG: usize = 200;

/// For so many seconds after this worker has undone revokes, the backlog may have later ones in front of that.
const REORDERED: f64 = 60.0;
/// The times of notes are milliseconds.
const MOMENT: f64 = 0.002;

/// A request for the backlog, with its time in seconds since 1970.
pub(super) type Entry = (f64, Unstored);

#[derive(Clone)]
pub(super) enum Unstored {
    Heard(Box<Message>),
    Own(Request),
}

#[derive(Default)]
pub(crate) struct Keeper {
    /// An entry stays until the broker has it.
    pub(super) unstored: watch::Sender<VecDeque<Entry>>,
    /// When this worker has last undone revokes.
    forgotten: Mutex<f64>,
    /// The weight that the backlog has gained since this worker has last looked at it.
    growth: AtomicUsize,
    /// Tells that the backlog may be long.
    pub(super) has_grown: Notify,
    /// On RabbitMQ, it tells that this worker has asked and nobody reads the inbox.
    pub(super) is_unread: Notify,
    /// On RabbitMQ, it gets each answer, or the reason why none will come.
    pub(super) answers: watch::Sender<Option<Error>>,
    /// Elsewhere, the marks of the folds that this worker has read.
    pub(super) folds: Mutex<Vec<Note>>,
}

/// What a request of this size costs a reader, where a short one costs 1.
pub(super) fn weight(bytes: usize) -> usize {
    1 + bytes / 1000
}

pub(super) fn has_inbox(consumer: &Consumer) -> bool {
    consumer.control_broker().transport.quirks().speaks_amqp
}

impl Keeper {
    /// Takes note of a request to any worker. Returns it, unless it is the answer of the inbox's reader.
    pub(in crate::control) fn hear(
        &self,
        consumer: &Consumer,
        request: Request,
        message: &Message,
    ) -> Option<Request> {
        if !consumer.producer.extra_config().celeriac_keep_revokes {
            return Some(request);
        }
        if request.method == RECORD {
            let mut record = Record::new(&consumer.settings);
            record.apply(request, now(), now());
            self.take_answer(consumer, &mut record);
            return None;
        }
        let (revokes, has_inbox) = (REVOKING.contains(&&*request.method), has_inbox(consumer));
        if revokes || has_inbox {
            self.grow(message);
        }
        if revokes && (!has_inbox || self.has_just_forgotten()) {
            self.add(Unstored::Heard(Box::new(message.clone())));
        }
        Some(request)
    }

    pub(super) fn take_answer(&self, consumer: &Consumer, record: &mut Record) {
        record.give_to(&consumer.revokes, now());
        self.answers.send_replace(None);
    }

    /// The program has undone these revokes, and so many are left.
    pub(super) fn forget(&self, ids: &[String], left: usize) {
        let mut sorted = ids.to_vec();
        sorted.sort();
        let named = (left > 0 || ids.len() <= MAX_NAMED)
            .then(|| ("task_id", Value::List(sorted.into_iter().map(Value::from).collect())));
        self.add(Unstored::Own(request(FORGET, named)));
        *lock(&self.forgotten) = now();
    }

    /// A revoke of these ids has overtaken commands, which may have undone it.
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
        let time = now().max(*lock(&self.forgotten) + MOMENT);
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
