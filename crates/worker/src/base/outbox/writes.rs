//! Repeats a *write*, a result or message of a finished task, until the result store or the broker accepts it. Writes
//! that wait for the same thing take turns in a [`Lane`].
//!
//! | a write | waits in the lane |
//! |---|---|
//! | is new, and its server is known to be down | `Untried`, so that a busy worker makes no attempt for each task |
//! | has found its server down | `Failed` |
//! | has found its queue full | `Refused`, of that queue |
//!
//! Any answer of a server ends its outage, and wakes some writes of each lane.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use celeriac_broker::lock::lock;
use celeriac_results::Retry;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::lane::Lane;
use super::write::{Obstacle, Write, WriteError};

/// A write counts as waiting if an attempt has no answer after this time.
const SLOW: Duration = Duration::from_secs(2);
/// The first and the longest pause between two attempts for the broker.
const PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause for the result store. It is short, because late tasks fill the prefetch count during an outage,
/// and the worker is idle until their results are stored.
const LONGEST_STORE_PAUSE: Duration = Duration::from_secs(2);
/// How long Celery's client for Redis tries, before `result_backend_max_retries` applies.
const CELERY_RETRIES: Duration = Duration::from_secs(20);

/// The number of writes that wait.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Waiting {
    pub(crate) for_store: usize,
    pub(crate) for_broker: usize,
    /// For room in the broker.
    pub(crate) for_room: usize,
}

impl Waiting {
    pub(crate) fn total(&self) -> usize {
        self.for_store + self.for_broker + self.for_room
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Server {
    Store,
    Broker,
}

/// Writes that fail for reasons of their own must not hold up others, so each kind has a lane.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Kind {
    Untried(Server),
    Failed(Server),
    Refused(String),
}

pub(crate) struct Writes {
    /// `celeriac_hold_results`: whether writes outlast an outage. Without it, a write fails when Celery's would.
    pub(crate) holds: bool,
    retry: Retry,
    /// For each server, whether a first attempt has found an outage, and nothing has succeeded since.
    has_outage: [AtomicBool; 2],
    lanes: Mutex<HashMap<Kind, Weak<Lane>>>,
    pub(super) waiting: watch::Sender<Waiting>,
    /// The number of writes that have ended after a wait.
    pub(super) progress: AtomicU64,
    /// Whether a shutdown is the reason why writes are dropped.
    pub(super) is_giving_up: AtomicBool,
    /// The ids of the tasks whose messages a shutdown lets wait no longer. These fail with their last error.
    pub(super) out_of_time: watch::Sender<HashSet<String>>,
}

/// A write from its first attempt to its end.
struct Pending<'a> {
    writes: &'a Writes,
    write: Write<'a>,
    /// What it waits for in [`Waiting`]. `None` while it does not wait.
    counted_as: Option<Obstacle>,
    has_ended: bool,
}

impl Writes {
    pub(super) fn new(holds: bool, retry: Retry) -> Self {
        Writes {
            holds,
            retry,
            has_outage: Default::default(),
            lanes: Mutex::default(),
            waiting: watch::Sender::default(),
            progress: AtomicU64::new(0),
            is_giving_up: AtomicBool::new(false),
            out_of_time: watch::Sender::default(),
        }
    }

    /// Calls `attempt` until it succeeds. Its argument says whether the write has waited in a lane.
    ///
    /// # Errors
    /// When the write can never succeed, or the settings allow no further attempt.
    pub(crate) async fn insist<T, E: WriteError, F: Future<Output = Result<T, E>>>(
        &self,
        write: Write<'_>,
        mut attempt: impl FnMut(bool) -> F,
    ) -> Result<T, E> {
        let server = if write.queue.is_some() { Server::Broker } else { Server::Store };
        let has_outage = &self.has_outage[server as usize];
        let max_retries = if write.retries_forever { None } else { self.max_retries(server) };
        let mut pending = Pending { writes: self, write, counted_as: None, has_ended: false };
        let (mut lane, mut retries, mut deadline) = (None, 0u32, None);
        if self.holds && has_outage.load(Relaxed) {
            pending.count_as(Some(Obstacle::Outage));
            self.turn(lane.insert(self.lane(Kind::Untried(server))), write).await;
        }
        let answer = loop {
            let mut asking = pin!(attempt(lane.is_some()));
            let answer = match timeout(SLOW, &mut asking).await {
                Ok(answer) => answer,
                Err(_) => {
                    pending.count_as(pending.counted_as.or(Some(Obstacle::Outage)));
                    asking.await
                }
            };
            let obstacle = answer.as_ref().err().and_then(E::obstacle);
            // Only a first attempt starts an outage: a write that fails again and again may have a reason of its own.
            if obstacle == Some(Obstacle::Outage) {
                has_outage.fetch_or(retries == 0, Relaxed);
            } else if has_outage.load(Relaxed) && has_outage.swap(false, Relaxed) {
                self.advance();
            }
            let (Err(error), Some(obstacle)) = (&answer, obstacle) else { break answer };
            // A write fails only when both its retries and its time are used up.
            let retry_time = if server == Server::Store { CELERY_RETRIES } else { Duration::ZERO };
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + retry_time);
            let is_last = max_retries.is_some_and(|max| retries >= max);
            if is_last && Instant::now() >= deadline {
                break answer;
            }
            pending.count_as(Some(obstacle));
            // Of the first attempts, only that of the first waiting write is logged, because each task makes one.
            let count = self.waiting().total();
            if retries > 0 || count == 1 {
                tracing::warn!("Cannot write {write} yet ({count} waiting): {error}");
            }
            retries = retries.saturating_add(1);
            let kind = match write.queue {
                Some(queue) if obstacle == Obstacle::Full => Kind::Refused(queue.to_owned()),
                _ => Kind::Failed(server),
            };
            let joined = self.lane(kind);
            if let Some(left) = lane.replace(joined.clone())
                && obstacle == Obstacle::Full
                && !Arc::ptr_eq(&left, &joined)
            {
                // A refusal shows that the broker is up, which the writes in the previous lane wait for.
                left.advance();
            }
            match is_last {
                true => drop(timeout_at(deadline, joined.turn()).await),
                false => self.turn(&joined, write).await,
            }
            if write.is_message_of(&self.out_of_time.borrow()) {
                break answer;
            }
        };
        if let Some(lane) = lane
            && answer.as_ref().err().and_then(E::obstacle).is_none()
        {
            lane.advance();
        }
        pending.has_ended = true;
        answer
    }

    pub(super) fn is_broker_away(&self) -> bool {
        self.has_outage[Server::Broker as usize].load(Relaxed)
    }

    pub(crate) fn waiting(&self) -> Waiting {
        *self.waiting.borrow()
    }

    /// Lets some writes of each lane go at once.
    pub(super) fn advance(&self) {
        lock(&self.lanes).values().filter_map(Weak::upgrade).for_each(|lane| lane.advance());
    }

    /// Waits for the write's turn, or until it is out of time.
    async fn turn(&self, lane: &Lane, write: Write<'_>) {
        let mut out_of_time = self.out_of_time.subscribe();
        tokio::select! {
            biased;
            () = lane.turn() => {}
            _ = out_of_time.wait_for(|ids| write.is_message_of(ids)) => {}
        }
    }

    /// How often a failed write is repeated; `None` for no limit. Without `holds`, a message is not repeated here,
    /// because the producer has already made Celery's retries.
    fn max_retries(&self, server: Server) -> Option<u32> {
        match server {
            Server::Store if self.holds || self.retry.always => self.retry.limit,
            _ => (!self.holds).then_some(0),
        }
    }

    /// The lane of this kind. It exists for as long as a write uses it.
    fn lane(&self, kind: Kind) -> Arc<Lane> {
        let mut lanes = lock(&self.lanes);
        lanes.get(&kind).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lane = Arc::new(Lane::new(match kind {
                Kind::Untried(Server::Store) | Kind::Failed(Server::Store) => {
                    let first = self.retry.base.max(Duration::from_millis(1));
                    Backoff::new(first, self.retry.max.min(LONGEST_STORE_PAUSE).max(first))
                }
                _ => Backoff::new(PAUSE, LONGEST_PAUSE),
            }));
            lanes.retain(|_, lane| lane.strong_count() > 0);
            lanes.insert(kind, Arc::downgrade(&lane));
            lane
        })
    }
}

impl Pending<'_> {
    /// Moves this write to the counter of [`Waiting`] for its new obstacle, or with `None` out of all counters.
    fn count_as(&mut self, new: Option<Obstacle>) {
        let old = std::mem::replace(&mut self.counted_as, new);
        if old == new {
            return;
        }
        self.writes.waiting.send_modify(|waiting| {
            for (obstacle, change) in [(old, -1), (new, 1)] {
                let count = match obstacle {
                    None => continue,
                    Some(_) if self.write.queue.is_none() => &mut waiting.for_store,
                    Some(Obstacle::Outage) => &mut waiting.for_broker,
                    Some(Obstacle::Full) => &mut waiting.for_room,
                };
                *count = count.saturating_add_signed(change);
            }
        });
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if !self.has_ended && self.writes.is_giving_up.load(Relaxed) {
            tracing::error!("The worker ends before it can write {}", self.write);
        }
        if self.has_ended && self.counted_as.is_some() {
            self.writes.progress.fetch_add(1, Relaxed);
        }
        self.count_as(None);
    }
}
