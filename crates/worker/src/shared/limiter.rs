//! A worker's access to the limit store, shared by the delivery loop, `limits/keeper.rs` and the metrics.
//!
//! Only that *keeper* talks to the store, in *exchanges* of one request and one reply. The others leave their requests
//! in the [`Outbox`], and read the last reply as a [`View`].
//!
//! Several brokers may share a store, and one broker may have several names. So a worker leaves a *label* with its name
//! for the broker on that broker, and then *registers* the name in the store (`limits/brokers.rs`).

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
    /// The names of this worker's broker.
    pub(crate) broker: Broker,
    /// Whether the label is on the broker. Only then is the name registered, because others look for its label at once.
    pub(crate) is_labelled: AtomicBool,
    /// Whether the worker has checked for all older names in the store whether they mean its own broker.
    pub(crate) knows_broker: AtomicBool,
    /// Notified when a reply has names of brokers, which `limits/brokers.rs` then checks.
    pub(crate) answered: Notify,
    /// The headers for which a warning was logged that they are part of the key of a unique task.
    pub(crate) named_headers: Mutex<HashSet<String>>,
    pub(crate) permits: Arc<Permits>,
    pub(crate) outbox: Mutex<Outbox>,
    /// Wakes the keeper for an exchange at once.
    pub(crate) asked: Notify,
    pub(crate) view: Mutex<Option<Arc<View>>>,
}

/// What the keeper sends with its next exchange.
#[derive(Default)]
pub(crate) struct Outbox {
    pub round: Option<(Round, oneshot::Sender<Answer>)>,
    /// The ids of unique retries, each with the seconds for which it keeps its lock.
    pub retries: Vec<(String, f64)>,
    /// Counts the calls of [`Limiter::forget_retries`]. When it rises, the store no longer counts the retries that were
    /// reported earlier as held by this worker.
    pub term: u64,
    /// The *sources* (a queue and a task name each) whose tasks this worker will not start soon.
    pub rests: Vec<Source>,
}

/// What the delivery loop asks of the store: to store the messages in `offers`, and to hand out up to `room` tasks of
/// the sources in `wants`.
#[derive(Default)]
pub(crate) struct Round {
    pub offers: Vec<Offer>,
    pub wants: Vec<Want>,
    pub room: usize,
}

/// The answer to a [`Round`]. There is none if the store fails.
pub(crate) struct Answer {
    /// What the store has done with each offer.
    pub verdicts: Vec<Verdict>,
    /// The tasks that may run now: the message, its permit, the seconds that it has waited in the store, and the name
    /// of the task whose limits it has waited for.
    pub taken: Vec<(Delivery, Permit, f64, String)>,
}

/// What the store had for the worker's queues at its last answer.
pub(crate) struct View {
    pub at: Instant,
    /// The waiting tasks of each source.
    pub backlogs: Vec<Backlog>,
    /// The number of the store's clients that have a lease.
    pub clients: u32,
    /// The names of all brokers that the store knows.
    pub(crate) brokers: Vec<String>,
    /// The names of the brokers that have waiting tasks, and are not known to be this worker's broker.
    pub(crate) strangers: Vec<String>,
    /// Whether the store has the name of this worker's broker, so that `brokers` has all older ones.
    pub(crate) is_registered: bool,
    /// When the store last turned out to have lost data, in seconds since 1970.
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

    pub(crate) fn set_rests(&self, rests: Vec<Source>) {
        lock(&self.outbox).rests = rests;
    }

    /// Notes that the retries which have waited here are back in their queues. Only releases of locks are still sent.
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

    /// For a received retry of a unique task, asks the store to keep the task's lock until the retry is due. If the
    /// retry will not run, it asks for 0 seconds, which releases the lock.
    pub(crate) fn note_retry(&self, info: &RequestInfo, will_run: bool, now: DateTime<Utc>) {
        if !info.locks_retries() || info.headers.retries == 0 {
            return;
        }
        let wait = info.headers.eta.map_or(0.0, |eta| (eta - now).as_seconds_f64().max(0.0));
        let mut outbox = lock(&self.outbox);
        if outbox.retries.len() < MAX_RETRIES {
            outbox.retries.push((info.headers.id.clone(), if will_run { wait + RETRY_GAP } else { 0.0 }));
            self.permits.changed.notify_one(); // wakes the keeper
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
