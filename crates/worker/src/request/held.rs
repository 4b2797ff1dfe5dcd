//! The requests that a worker holds, for remote control and for messages that are delivered again.
//!
//! A request stays in the list until its [`Listing`] is dropped. That drop also decides whether a second delivery of
//! its message runs, by `ending.rs`. The *history* remembers acknowledged messages by their *key*, a hash of their
//! content. *Twins* are different messages with one key, and are never skipped.

use std::borrow::Borrow;
use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use tokio::sync::mpsc;

use super::committer::Committers;
use super::ending::{ConnectionState, FirstRun, Redelivery, redelivery};
use super::ends::Ends;
use super::info::RequestInfo;
use super::progress::{End, Stage};
use super::returned::ReturnedTasks;
use super::starts::Starts;
use crate::acks::{
    AckHandle, AckHistory, Acknowledgement, MessageKey, Owed, SessionAcks, is_consumer_timeout,
};

/// What a delivered message is to this worker.
pub(crate) enum Recognized {
    /// Not known to have started: its task must run.
    New(AckHandle),
    /// The message of a running task, which now holds the delivery.
    Running,
    /// The message of a task that has run. It must be acknowledged again.
    Finished(AckHandle),
}

/// All requests that were received and have not ended, by id.
#[derive(Default)]
pub(crate) struct HeldRequests {
    held: Mutex<HashSet<ById>>,
    /// Requests whose id a later one has taken, by their address in memory. They still count, or the liveness check
    /// would miss a long task. Lock this after `held`.
    replaced: Mutex<HashMap<usize, Arc<RequestInfo>>>,
    /// The messages that were acknowledged last.
    pub(crate) acknowledged: AckHistory,
    /// The acknowledgements of all sessions that deliver tasks.
    sessions: Mutex<Vec<Weak<SessionAcks>>>,
    /// The tasks that a shutdown returns, for the log.
    pub(crate) returned: ReturnedTasks,
    /// The early tasks that have just started, for the recovery log.
    pub(crate) starts: Starts,
    /// How many tasks have ended, and their mean duration.
    pub(crate) ended: Ends,
    /// By queue, the tasks that wait here for a worker that knows them. They are no requests.
    pub(crate) unregistered: Mutex<HashMap<Arc<str>, u64>>,
    /// Set if the results may be in the broker's database.
    pub(super) committers: Option<Committers>,
    /// Takes the requests whose end must go into the recovery log.
    ends: OnceLock<mpsc::UnboundedSender<Arc<RequestInfo>>>,
}

/// Counts a task in [`HeldRequests::unregistered`] until it is dropped.
pub(crate) struct Unregistered(Arc<HeldRequests>, Arc<str>);

impl Drop for Unregistered {
    fn drop(&mut self) {
        lock(&self.0.unregistered).retain(|queue, count| {
            *count -= u64::from(*queue == self.1);
            *count > 0
        });
    }
}

impl HeldRequests {
    pub(crate) fn new(acknowledged: AckHistory, committers: Option<Committers>) -> Arc<Self> {
        Arc::new(HeldRequests { acknowledged, committers, ..HeldRequests::default() })
    }

    pub(crate) fn note_session(&self, acks: &Arc<SessionAcks>) {
        self.committers.iter().for_each(|committers| committers.note_session(acks.commits.clone()));
        let mut sessions = lock(&self.sessions);
        sessions.retain(|session| session.strong_count() > 0);
        sessions.push(Arc::downgrade(acks));
    }

    /// The most important kind of settlement that the broker has yet to get on any session that is not lost (*void*).
    pub(crate) fn owed(&self) -> Owed {
        let sessions = lock(&self.sessions);
        let open = sessions.iter().filter_map(Weak::upgrade).filter(|acks| !acks.is_void());
        open.map(|acks| acks.owed()).max().unwrap_or_default()
    }

    pub(crate) fn count_unregistered(self: &Arc<Self>, queue: &Arc<str>) -> Unregistered {
        *lock(&self.unregistered).entry(queue.clone()).or_default() += 1;
        Unregistered(self.clone(), queue.clone())
    }

    /// Yields the requests whose end must go into the recovery log. Call it once.
    pub(crate) fn follow_ends(&self) -> mpsc::UnboundedReceiver<Arc<RequestInfo>> {
        let (sender, ends) = mpsc::unbounded_channel();
        let _ = self.ends.set(sender);
        ends
    }

    /// Lists a request until the returned value is dropped. It replaces one with the same id.
    pub(crate) fn list(self: &Arc<Self>, info: &Arc<RequestInfo>) -> Listing {
        let mut held = lock(&self.held);
        if let Some(ById(earlier)) = held.replace(ById(info.clone())) {
            lock(&self.replaced).insert(Arc::as_ptr(&earlier).addr(), earlier);
        }
        Listing { requests: self.clone(), info: info.clone(), is_moved: false, acknowledgement: None }
    }

    /// If RabbitMQ's `consumer_timeout` has ended the connection, notes that on all running tasks.
    pub(crate) fn disconnected(&self, error: &Error) {
        if is_consumer_timeout(error) {
            self.at(Stage::Active).iter().for_each(|info| info.progress.time_out());
        }
    }

    pub(crate) fn find(&self, id: &str) -> Option<Arc<RequestInfo>> {
        lock(&self.held).get(id).map(|entry| entry.0.clone())
    }

    /// Lets the requests with this id stay revoked for as long as they are held.
    pub(crate) fn keep_revoked(&self, id: &str) {
        let (newest, replaced) = (self.find(id), lock(&self.replaced));
        for info in newest.iter().chain(replaced.values()).filter(|info| info.headers.id == id) {
            info.progress.stays_revoked.store(true, Ordering::Relaxed);
        }
    }

    /// The request with this id. One that runs goes before a later one that waits.
    pub(crate) fn find_running(&self, id: &str) -> Option<Arc<RequestInfo>> {
        let runs = |info: &&Arc<RequestInfo>| info.headers.id == id && info.progress.stage() == Stage::Active;
        let (newest, replaced) = (self.find(id), lock(&self.replaced));
        newest.iter().chain(replaced.values()).find(runs).cloned().or(newest)
    }

    /// Finds out whether a message was delivered again although its task has run or still runs. `may_wait` says whether
    /// the second delivery may wait for the end of a running request, instead of running beside it.
    pub(crate) fn recognize(
        &self,
        id: &str,
        key: MessageKey,
        is_redelivered: bool,
        may_wait: impl Fn(&RequestInfo) -> bool,
        mut ack: AckHandle,
    ) -> Recognized {
        let history = &self.acknowledged;
        let connection = history.connection();
        if !is_redelivered {
            history.delivered(key);
            return Recognized::New(ack);
        }
        // A request from the limit store holds a permit and no delivery, so the broker cannot have repeated it.
        if let Some(held) =
            self.find(id).filter(|held| held.key == Some(key) && !held.progress.is_from_store())
        {
            // This connection still holds the first message, so the second one may be another call.
            if held.redelivered.is_open_on(connection) {
                history.add_twins(key);
            } else if held.progress.stage() == Stage::Active && !history.has_twins(key) && may_wait(&held) {
                match held.redelivered.hold(ack, connection) {
                    Ok(()) => return Recognized::Running,
                    Err(returned) => ack = returned,
                }
            }
        }
        // `redelivered` returns whether the history knows that the task has run.
        if history.redelivered(key) { Recognized::Finished(ack) } else { Recognized::New(ack) }
    }

    /// The number of requests that count towards the prefetch limit: neither acknowledged nor waiting for their ETA.
    pub(crate) fn unsettled(&self) -> usize {
        let counts = |info: &RequestInfo| !info.is_settled() && info.progress.stage() != Stage::Scheduled;
        lock(&self.held).iter().filter(|entry| counts(&entry.0)).count()
    }

    pub(crate) fn len(&self) -> usize {
        lock(&self.held).len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.held).is_empty() && lock(&self.replaced).is_empty()
    }

    pub(crate) fn count(&self, stage: Stage) -> usize {
        let mut count = 0;
        self.for_each(|info| count += usize::from(info.progress.stage() == stage));
        count
    }

    /// All requests at a stage, in no particular order.
    pub(crate) fn at(&self, stage: Stage) -> Vec<Arc<RequestInfo>> {
        let mut found = Vec::new();
        self.for_each(|info| found.extend((info.progress.stage() == stage).then(|| info.clone())));
        found
    }

    /// Visits all requests, also the replaced ones, in no particular order.
    pub(crate) fn for_each(&self, visit: impl FnMut(&Arc<RequestInfo>)) {
        let (held, replaced) = (lock(&self.held), lock(&self.replaced));
        held.iter().map(|entry| &entry.0).chain(replaced.values()).for_each(visit);
    }
}

/// Keeps a request in the list until it is dropped.
pub(crate) struct Listing {
    pub(super) requests: Arc<HeldRequests>,
    info: Arc<RequestInfo>,
    /// Whether the message has moved on without a run, so that it does not count for the mean duration of tasks.
    pub(super) is_moved: bool,
    /// Set once the message is acknowledged. The drop then decides whether a redelivery may be skipped.
    pub(super) acknowledgement: Option<Acknowledgement>,
}

impl Listing {
    pub(crate) fn returned(&self) {
        self.requests.returned.add(&self.info.headers);
    }

    /// Makes the history forget this delivery, so that the next one, which is not marked as redelivered, is not taken
    /// for a twin.
    pub(crate) fn expect_again(&self) {
        self.info.key.inspect(|key| self.requests.acknowledged.returned(*key));
    }

    /// Carries out the decision on further deliveries of its message: the one that has arrived, and those that may follow.
    fn conclude(&self, acknowledgement: Acknowledgement) {
        let Redelivery { rerun_reason, enters_history, is_recorded_as_finished } =
            self.redelivery(&acknowledgement);
        // The recovery log then tells other workers that the task has run, although its acknowledgement is lost.
        if is_recorded_as_finished {
            self.info.progress.lose_ack();
        }
        if enters_history {
            self.remember(&acknowledgement);
        }
        acknowledgement.conclude(rerun_reason);
        let Some(mut second) = self.info.redelivered.settle() else { return };
        if rerun_reason.is_some() {
            tracing::info!("Task {} runs again: a fault may have spoiled its first run", self.info.label());
            second.put_back();
        } else {
            second.ack();
        }
    }

    fn redelivery(&self, acknowledgement: &Acknowledgement) -> Redelivery {
        let progress = &self.info.progress;
        let run = FirstRun {
            // *Doubted*: a fault may have lost its result or a message. *Cut short*: it has started and has no outcome.
            may_be_spoiled: progress.is_doubted() || progress.is_cut_short(),
            has_failed: progress.has_failed(),
            may_have_sent: progress.may_have_sent(),
            is_recognizable: self.info.key.is_some(),
            is_from_store: progress.is_from_store(),
        };
        let connection = ConnectionState {
            is_lost: acknowledgement.may_be_lost(),
            was_lost_before_ack: acknowledgement.was_void,
            has_timed_out: progress.has_timed_out(),
            may_roll_back: acknowledgement.may_roll_back(),
        };
        redelivery(run, self.info.policy.ack_mode(), connection)
    }

    fn remember(&self, acknowledgement: &Acknowledgement) {
        let Some(key) = self.info.key else { return };
        let newest = self.requests.find(&self.info.headers.id);
        // A twin that is still held may have arrived so long ago that the history has forgotten it.
        if newest.is_some_and(|newest| !Arc::ptr_eq(&newest, &self.info) && newest.key == Some(key)) {
            self.requests.acknowledged.add_twins(key);
        } else {
            self.requests.acknowledged.add(key, acknowledgement.may_be_lost());
        }
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        if let Some(acknowledgement) = self.acknowledgement.take() {
            self.conclude(acknowledgement);
        }
        let progress = &self.info.progress;
        if !self.info.is_settled() {
            self.returned();
        } else if !self.is_moved {
            self.requests.ended.add(progress.duration());
        }
        progress.dropped();
        // The recovery log needs the end if it has the start, if the end was not orderly, or if a late task returns to
        // its queue for the first time, since its redelivery would look like a death.
        let concerns_other_workers =
            progress.is_recorded() || progress.end() != Some(End::Orderly) || self.info.is_first_return();
        if concerns_other_workers && let Some(ends) = self.requests.ends.get() {
            let _ = ends.send(self.info.clone()); // it fails only after the worker's end
        }
        // The `RequestInfo` may live on elsewhere, so a waiting second delivery is requeued now.
        drop(self.info.redelivered.settle());
        let mut requests = lock(&self.requests.held);
        // If a new call with the same id has replaced this request, that call is put back, and this leaves `replaced`.
        let listed = requests.take(self.info.headers.id.as_str());
        if listed.as_ref().is_none_or(|listed| !Arc::ptr_eq(&listed.0, &self.info)) {
            requests.extend(listed);
            lock(&self.requests.replaced).remove(&Arc::as_ptr(&self.info).addr());
        }
    }
}

struct ById(Arc<RequestInfo>);

impl Borrow<str> for ById {
    fn borrow(&self) -> &str {
        &self.0.headers.id
    }
}

impl PartialEq for ById {
    fn eq(&self, other: &Self) -> bool {
        self.0.headers.id == other.0.headers.id
    }
}

impl Eq for ById {}

impl Hash for ById {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The hash must be the one of the `str` that requests are looked up by.
        self.0.headers.id.as_str().hash(state);
    }
}
