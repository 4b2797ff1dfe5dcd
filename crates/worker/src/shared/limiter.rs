//! A worker's access to the limit store, shared by the delivery loop, `limits/keeper.rs` and the metrics.
//!
//! Only the keeper talks to the store. The others leave their requests in the [`Outbox`], and read the last answer as a [`View`].

pub(crate) mod permits;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use celeriac_broker::Delivery;
use celeriac_broker::lock::lock;
use celeriac_limits::{Backlog, Broker, Offer, RETRY_GAP, Source, Store, Verdict, Want};
use chrono::{DateTime, Utc};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use self::permits::{Permit, Permits};
use crate::metrics::Exposition;
use crate::request::RequestInfo;

/// The most retries that wait to be reported. The locks of further ones end after [`RETRY_GAP`].
const MAX_RETRIES: usize = 50_000;

pub(crate) struct Limiter {
    pub(crate) store: Store,
    pub(crate) broker: Broker,
    /// Whether the store may learn the broker's name: others look for its label as soon as they see it.
    pub(crate) is_labelled: AtomicBool,
    pub(crate) knows_broker: AtomicBool,
    /// Tells of an answer that names brokers.
    pub(crate) answered: Notify,
    /// The headers of which the log has said that they are a part of unique keys.
    pub(crate) named_headers: Mutex<HashSet<String>>,
    pub(crate) permits: Arc<Permits>,
    pub(crate) outbox: Mutex<Outbox>,
    /// Has the keeper send a round at once.
    pub(crate) asked: Notify,
    pub(crate) view: Mutex<Option<Arc<View>>>,
}

/// What the next exchange takes along.
#[derive(Default)]
pub(crate) struct Outbox {
    pub round: Option<(Round, oneshot::Sender<Answer>)>,
    /// The ids of unique retries, each with the seconds for which it keeps its lock.
    pub retries: Vec<(String, f64)>,
    /// Counts the calls of [`Limiter::forget_retries`].
    pub term: u64,
    pub rests: Vec<Source>,
}

/// What the delivery loop asks of the store.
#[derive(Default)]
pub(crate) struct Round {
    pub offers: Vec<Offer>,
    pub wants: Vec<Want>,
    pub room: usize,
}

/// The answer to a [`Round`]. There is none if the store fails.
pub(crate) struct Answer {
    pub verdicts: Vec<Verdict>,
    /// Each with the seconds since its arrival, and the task whose limits it has waited for.
    pub taken: Vec<(Delivery, Permit, f64, String)>,
}

/// What the store had for the worker's queues at its last answer.
pub(crate) struct View {
    pub at: Instant,
    pub backlogs: Vec<Backlog>,
    pub clients: u32,
    /// The names of all brokers, and of those with tasks that are not known to be this worker's.
    pub(crate) brokers: Vec<String>,
    pub(crate) strangers: Vec<String>,
    /// Whether the store has the name of this worker's broker, so that `brokers` has all older ones.
    pub(crate) is_registered: bool,
    pub(crate) lost_at: Option<f64>,
}

impl Limiter {
    pub(crate) fn new(store: Store, broker: Broker) -> Arc<Self> {
        Arc::new(Limiter {
            store,
            broker,
            is_labelled: AtomicBool::new(false),
            knows_broker: AtomicBool::new(false),
            answered: Notify::new(),
            named_headers: Mutex::default(),
            permits: Arc::default(),
            outbox: Mutex::default(),
            asked: Notify::new(),
            view: Mutex::default(),
        })
    }

    /// `None` while the store is unavailable.
    pub(crate) fn view(&self) -> Option<Arc<View>> {
        lock(&self.view).clone().filter(|_| !self.permits.is_store_away())
    }

    /// Whether the worker may store and take tasks.
    pub(crate) fn is_usable(&self) -> bool {
        self.knows_broker.load(Ordering::Relaxed) && self.view().is_some()
    }

    pub(crate) fn is_registered(&self) -> bool {
        lock(&self.view).as_ref().is_some_and(|view| view.is_registered)
    }

    /// Sets the sources that the worker does not start soon.
    pub(crate) fn set_rests(&self, rests: Vec<Source>) {
        lock(&self.outbox).rests = rests;
    }

    /// Says that the retries which have waited here are back in their queues.
    pub(crate) fn forget_retries(&self) {
        let mut outbox = lock(&self.outbox);
        outbox.retries.retain(|(_, seconds)| *seconds <= 0.0);
        outbox.term += 1;
    }

    /// Sends a round. [`Permits::news`] tells when its answer is there.
    pub(crate) fn ask(&self, round: Round) -> oneshot::Receiver<Answer> {
        let (reply, answer) = oneshot::channel();
        lock(&self.outbox).round = Some((round, reply));
        self.asked.notify_one();
        answer
    }

    /// Has a retry keep the lock of its unique task until it is due, or give it up if it will not run.
    pub(crate) fn note_retry(&self, info: &RequestInfo, will_run: bool, now: DateTime<Utc>) {
        if !info.locks_retries() || info.headers.retries == 0 {
            return;
        }
        let wait = info.headers.eta.map_or(0.0, |eta| (eta - now).as_seconds_f64().max(0.0));
        let mut outbox = lock(&self.outbox);
        if outbox.retries.len() < MAX_RETRIES {
            outbox.retries.push((info.headers.id.clone(), if will_run { wait + RETRY_GAP } else { 0.0 }));
            self.permits.changed.notify_one();
        }
    }

    /// The number of a queue's tasks that waited in the store at its last answer.
    pub(crate) fn waiting_in(&self, queue: &str) -> u64 {
        let view = lock(&self.view).clone();
        let backlogs = view.iter().flat_map(|view| &view.backlogs);
        backlogs.filter(|one| one.source.queue == queue).map(|one| one.waiting).sum()
    }

    pub(crate) fn write_metrics(&self, out: &mut Exposition) {
        let view = self.view();
        out.gauge("celeriac_limits_store_up", "Whether the limit store answers.")
            .value(u8::from(view.is_some()));
        out.gauge(
            "celeriac_limits_last_loss_timestamp_seconds",
            "When the limit store last lost data, or 0.",
        )
        .value(lock(&self.view).as_ref().and_then(|view| view.lost_at).unwrap_or(0.0));
        out.gauge("celeriac_limits_permits", "Permits that this worker holds.").value(self.permits.in_use());
        out.gauge("celeriac_limits_waiting", "Tasks of the whole cluster that wait in the limit store.");
        for ((queue, task), waiting) in view.iter().flat_map(|view| Backlog::waiting_by_task(&view.backlogs))
        {
            out.sample(&[("queue", queue), ("task", task)], waiting);
        }
    }
}
