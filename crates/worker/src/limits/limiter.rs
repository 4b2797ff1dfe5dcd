//! What the delivery loop, the keeper and the metrics share.

use std::sync::{Arc, Mutex};

use celeriac_broker::Delivery;
use celeriac_limits::{Backlog, Offer, RETRY_GAP, Store, Verdict, Want};
use chrono::{DateTime, Utc};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::permits::{Permit, Permits};
use crate::base::lock::lock;
use crate::observe::metrics::Exposition;
use crate::request::RequestInfo;

/// The most retries that wait to be reported. The locks of further ones end after [`RETRY_GAP`].
const MAX_RETRIES: usize = 50_000;

/// A worker's access to the store of limits.
pub(crate) struct Limiter {
    pub(super) store: Store,
    pub(crate) permits: Arc<Permits>,
    pub(super) outbox: Mutex<Outbox>,
    /// Has the keeper send a round at once.
    pub(super) asked: Notify,
    pub(super) view: Mutex<Option<Arc<View>>>,
}

/// What the next exchange takes along.
#[derive(Default)]
pub(super) struct Outbox {
    pub round: Option<(Round, oneshot::Sender<Answer>)>,
    pub retries: Vec<(String, f64)>,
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
    pub taken: Vec<(Delivery, Permit)>,
}

/// What the store had for the worker's queues at its last answer.
pub(crate) struct View {
    pub at: Instant,
    pub backlogs: Vec<Backlog>,
}

impl Limiter {
    pub(crate) fn new(store: Store) -> Arc<Self> {
        let (permits, outbox, asked, view) = Default::default();
        Arc::new(Limiter { store, permits, outbox, asked, view })
    }

    /// `None` while the store is unavailable.
    pub(crate) fn view(&self) -> Option<Arc<View>> {
        lock(&self.view).clone().filter(|_| !self.permits.is_store_away())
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
        let locks = matches!(&info.task.task.limits, Ok(Some(limits)) if limits.locks_retries());
        if !locks || info.headers.retries == 0 {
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
        view.iter()
            .flat_map(|view| &view.backlogs)
            .filter(|one| one.source.queue == queue)
            .map(|one| one.waiting)
            .sum()
    }

    pub(crate) fn write_metrics(&self, out: &mut Exposition) {
        let view = self.view();
        out.gauge("celeriac_limits_store_up", "Whether the store of limits answers.")
            .value(u8::from(view.is_some()));
        out.gauge("celeriac_limits_permits", "Permits that this worker holds.").value(self.permits.in_use());
        out.gauge("celeriac_limits_waiting", "Tasks of the whole cluster that wait in the store of limits.");
        for Backlog { source, waiting, .. } in view.iter().flat_map(|view| &view.backlogs) {
            out.sample(&[("queue", &source.queue), ("task", &source.task)], waiting);
        }
    }
}
