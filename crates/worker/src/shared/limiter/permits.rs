//! The permits that a worker holds, and what the limit store has yet to learn about them.
//!
//! A [`Permit`] is the right to run one task from the store, and settles that task as a delivery tag would. Its changes
//! collect in a table. The *keeper* (`limits/keeper.rs`) reports them, each as a [`Hold`], in its next *exchange*: one
//! request to the store and its reply.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use celeriac_broker::commit::HeldEntry;
use celeriac_broker::lock::lock;
use celeriac_limits::{Hold, HoldState, LEASE, Origin, RETRY_GAP};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::acks::{AckProbe, Receipt, Transit};
use crate::base::log_target;
use crate::request::RequestInfo;

/// If the previous permit was taken less than this long ago and has ended, an early task starts without waiting for its
/// acknowledgement to be sent. For such short tasks, waiting would double the exchanges.
const SHORT: Duration = Duration::from_millis(30);

/// The most finished late tasks that are kept for `limits/reruns.rs`, which repeats them if the broker loses what they
/// sent.
pub(crate) const MAX_ENDED: usize = 4_096;

#[derive(Default)]
pub(crate) struct Permits {
    table: Mutex<Table>,
    /// Wakes the keeper.
    pub(crate) changed: Notify,
    /// Wakes the delivery loop: a permit has ended, or the store has answered.
    pub(crate) news: Notify,
    /// Notified when [`Permits::take_ended`] has another task.
    pub(crate) has_ended: Notify,
}

#[derive(Default)]
struct Table {
    /// A permit stays until the store knows its end.
    by_id: HashMap<String, Held>,
    /// The ids of the permits that have changed since the last exchange.
    unreported: HashSet<String>,
    /// The number of [`Permit`]s.
    in_use: usize,
    /// When the last permit ended, and for how long it was held.
    last_end: Option<(Instant, Duration)>,
    rejected: Vec<Rejected>,
    ended: Vec<Arc<RequestInfo>>,
    long_retries: Vec<(String, f64)>,
    /// Whether the last exchange has failed.
    is_away: bool,
    /// When the last successful exchange was sent.
    renewed: Option<Instant>,
    /// Early tasks that wait for their acknowledgements to be sent. The keeper drops a sender to start its task.
    starts: Vec<oneshot::Sender<()>>,
}

struct Held {
    hold: Hold,
    /// Whether the permit has expired, so that the store has given its task to another worker.
    is_lost: bool,
    request: Option<Arc<RequestInfo>>,
}

/// A message that has to go through its queue, because only the broker can dead-letter it.
pub(crate) struct Rejected {
    pub permit: String,
    pub queue: Arc<str>,
    pub message: Bytes,
}

impl Permits {
    /// Adds a permit. `message` is the task's queue and bytes, which a rejection needs if the broker has dead letters.
    pub(crate) fn add(
        self: &Arc<Self>,
        hold: Hold,
        origin: Option<Origin>,
        message: Option<(Arc<str>, Bytes)>,
    ) -> Permit {
        let entry = origin.map(|Origin { database, schema, row }| {
            Arc::new(HeldEntry { database, schema, row, id: hold.entry.clone(), permit: hold.permit.clone() })
        });
        let (id, mut table) = (hold.permit.clone(), lock(&self.table));
        table.by_id.insert(id.clone(), Held { hold, is_lost: false, request: None });
        table.in_use += 1;
        let state = Mutex::new(LeaseState { settled: None, message });
        Permit(Arc::new(Lease { permits: self.clone(), id, entry, since: Instant::now(), state }))
    }

    /// Lets the end of a permit follow from the outcome of this request.
    pub(crate) fn bind(&self, id: &str, request: &Arc<RequestInfo>) {
        if let Some(held) = lock(&self.table).by_id.get_mut(id) {
            held.request = Some(request.clone());
        }
    }

    pub(crate) fn in_use(&self) -> usize {
        lock(&self.table).in_use
    }

    pub(crate) fn last_end(&self) -> Option<(Instant, Duration)> {
        lock(&self.table).last_end
    }

    /// Whether the store has something to learn.
    pub(crate) fn has_changes(&self) -> bool {
        !lock(&self.table).unreported.is_empty()
    }

    /// Whether a task waits for the next exchange.
    pub(crate) fn is_urgent(&self) -> bool {
        !lock(&self.table).starts.is_empty()
    }

    /// What the next exchange reports: all permits if it `is_complete`, and else the changed ones. Also returns the
    /// senders that start the waiting early tasks.
    pub(crate) fn report(&self, is_complete: bool) -> (Vec<Hold>, Vec<oneshot::Sender<()>>) {
        let table = &mut *lock(&self.table);
        let changed = table.unreported.drain().filter_map(|id| table.by_id.get(&id));
        let hold = |held: &Held| held.hold.clone();
        let holds =
            if is_complete { table.by_id.values().map(hold).collect() } else { changed.map(hold).collect() };
        (holds, std::mem::take(&mut table.starts))
    }

    /// Notes the reply to the exchange that began at `sent`. The store knows that the `ended` permits are over, and has
    /// given the tasks of the `lost` permits to other workers.
    pub(crate) fn confirm(&self, sent: Instant, ended: &[String], lost: &[String]) {
        let mut table = lock(&self.table);
        (table.is_away, table.renewed) = (false, Some(sent));
        ended.iter().for_each(|id| drop(table.by_id.remove(id)));
        for id in lost {
            if let Some(held) = table.by_id.get_mut(id).filter(|held| !held.is_lost) {
                held.is_lost = true;
                let label = held.request.as_ref().map_or_else(|| held.hold.lane.clone(), |info| info.label());
                tracing::warn!(
                    target: log_target::PERMITS,
                    "The permit of {label} has expired while this worker was silent: it may run twice"
                );
            }
        }
    }

    /// Notes that an exchange has failed. The store counts as *away* until one succeeds.
    pub(crate) fn doubt(&self) {
        lock(&self.table).is_away = true;
    }

    pub(crate) fn is_store_away(&self) -> bool {
        lock(&self.table).is_away
    }

    /// The late tasks that have run since the last call.
    pub(crate) fn take_ended(&self) -> Vec<Arc<RequestInfo>> {
        std::mem::take(&mut lock(&self.table).ended)
    }

    /// The unique tasks whose locks would end before their retries are due, each with the seconds that it needs.
    pub(crate) fn take_long_retries(&self) -> Vec<(String, f64)> {
        std::mem::take(&mut lock(&self.table).long_retries)
    }

    pub(crate) fn take_rejected(&self) -> Vec<Rejected> {
        std::mem::take(&mut lock(&self.table).rejected)
    }

    /// Changes the state of a permit, and has the keeper report it.
    pub(crate) fn set(&self, id: &str, state: HoldState) {
        let table = &mut *lock(&self.table);
        let Some(held) = table.by_id.get_mut(id) else { return };
        held.hold.state = state;
        // By default, a unique task keeps its lock for `RETRY_GAP` seconds after a retry. A countdown of more than half
        // of that extends the lock, so that the retry has time to pass through the broker.
        if state == HoldState::Retried
            && let Some(info) = held.request.as_ref().filter(|info| info.locks_retries())
            && let wait = f64::from(info.progress.retry_wait.load(Ordering::Relaxed))
            && wait > RETRY_GAP / 2.0
        {
            table.long_retries.push((info.headers.id.clone(), wait + RETRY_GAP));
        }
        // A late task that has run is kept for `take_ended`.
        let has_run = matches!(state, HoldState::Ended | HoldState::Succeeded | HoldState::Retried);
        if let Some(info) = held.request.take_if(|_| state.is_final())
            && has_run
            && info.policy.acks_late
            && info.progress.started().is_some()
            && table.ended.len() < MAX_ENDED
        {
            table.ended.push(info);
            self.has_ended.notify_one();
        }
        table.unreported.insert(id.to_owned());
        self.changed.notify_one();
    }
}

/// The right to run a message from the store. It lasts until it is dropped, also after an early acknowledgement.
pub(crate) struct Permit(Arc<Lease>);

/// Ends a permit when it is dropped.
struct Lease {
    permits: Arc<Permits>,
    id: String,
    entry: Option<Arc<HeldEntry>>,
    since: Instant,
    state: Mutex<LeaseState>,
}

struct LeaseState {
    settled: Option<Settled>,
    message: Option<(Arc<str>, Bytes)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Settled {
    Acknowledged,
    Requeued,
    Rejected,
}

impl Permit {
    pub(crate) fn id(&self) -> &str {
        &self.0.id
    }
}

impl Receipt for Permit {
    fn ack(&mut self) {
        let mut state = lock(&self.0.state);
        if state.settled.is_none() {
            *state = LeaseState { settled: Some(Settled::Acknowledged), message: None };
            self.0.permits.set(&self.0.id, HoldState::Acknowledged);
        }
    }

    fn refuse(&mut self, requeue: bool) {
        let settled = if requeue { Settled::Requeued } else { Settled::Rejected };
        lock(&self.0.state).settled.get_or_insert(settled);
    }

    /// Whether the store may give the task out again, whatever is settled here. A store that is away may never learn of
    /// an acknowledgement, and after a freeze of this worker the lease may be over.
    fn is_void(&self) -> bool {
        let table = lock(&self.0.permits.table);
        let has_lapsed = table.renewed.is_some_and(|at| at.elapsed().as_secs_f64() > LEASE);
        table.is_away || has_lapsed || table.by_id.get(&self.0.id).is_some_and(|held| held.is_lost)
    }

    /// Has the keeper send the acknowledgement at once. The returned channel closes when the task may start.
    fn send(&self) -> oneshot::Receiver<()> {
        let ((start, sent), mut table) = (oneshot::channel(), lock(&self.0.permits.table));
        let is_short = table.last_end.is_some_and(|(at, held)| at.elapsed() + held < SHORT);
        if !is_short && table.unreported.contains(&self.0.id) {
            table.starts.push(start);
            self.0.permits.changed.notify_one();
        }
        sent
    }

    fn probe(&self) -> AckProbe {
        let (permits, id) = (self.0.permits.clone(), self.0.id.clone());
        AckProbe::Other(Box::new(move || {
            let table = lock(&permits.table);
            // `Safe` says that a kill of this worker does not undo the acknowledgement. Here it does not wait for the
            // store's reply: if the acknowledgement is lost, the store returns the task before the judge would fail it.
            if table.is_away || table.unreported.contains(&id) { Transit::Unsent } else { Transit::Safe }
        }))
    }

    fn keep(&self) -> Arc<dyn Send + Sync> {
        self.0.clone()
    }

    fn entry(&self) -> Option<Arc<HeldEntry>> {
        self.0.entry.clone()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let LeaseState { settled, message } = &mut *lock(&self.state);
        let mut table = lock(&self.permits.table);
        table.in_use -= 1;
        table.last_end = Some((Instant::now(), self.since.elapsed()));
        let progress = table.by_id.get(&self.id).and_then(|held| Some(&held.request.as_ref()?.progress));
        // The final state follows from the settlement and from how far the task has come. Unsettled counts as requeued.
        // `Returned` is `Requeued` without a start, and `Skipped` is `Ended` without a request.
        let state = match (*settled, progress) {
            (_, Some(progress)) if progress.is_handed_over() => HoldState::HandedOver,
            (None | Some(Settled::Requeued), Some(progress)) if progress.started().is_some() => {
                HoldState::Requeued
            }
            (None | Some(Settled::Requeued), _) => HoldState::Returned,
            (_, Some(progress)) if progress.is_retried() => HoldState::Retried,
            (_, Some(progress)) if progress.has_succeeded() => HoldState::Succeeded,
            (_, Some(_)) => HoldState::Ended,
            (_, None) => HoldState::Skipped,
        };
        // The keeper ends the permit of a rejected message only after it has sent the message to its queue.
        if let Some((queue, message)) = message.take().filter(|_| *settled == Some(Settled::Rejected)) {
            table.rejected.push(Rejected { permit: self.id.clone(), queue, message });
            self.permits.changed.notify_one();
        } else {
            drop(table);
            self.permits.set(&self.id, state);
        }
        self.permits.news.notify_one();
    }
}
