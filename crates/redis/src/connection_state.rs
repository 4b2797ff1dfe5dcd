//! The life cycle of a connection.
//!
//! ```text
//!             owner::register                close              sessions have ended
//!     ┌──────┐               ┌────────────┐         ┌─────────┐                     ┌────────┐
//!     │ Open ├──────────────►│ Registered ├────────►│ Closing ├────────────────────►│ Closed │
//!     └─┬──┬─┘               └─────┬──────┘         └─────────┘                     └────────┘
//!       │  │ close                 │                     ▲
//!       │  └───────────────────────┼─────────────────────┘
//!       │ lose                     │ lose
//!       ▼                          ▼
//!     ┌───────────────────────────────┐
//!     │             Lost              │
//!     └───────────────────────────────┘
//! ```
//!
//! - **Open**: the socket is open. The connection publishes, and declares queues that outlive it. It holds no leases,
//!   so no other worker watches it.
//! - **Registered**: the connection is an *owner*: it may hold leases, and has exclusive or auto-delete queues deleted
//!   when it ends. It becomes one with its first session or its first such queue. From then on it sends heartbeats, and
//!   *reaps* owners whose heartbeats have stopped: it requeues their messages and unregisters them.
//! - **Closing**: sessions requeue their messages and end. Heartbeats go on meanwhile, so that nobody reaps the
//!   owner.
//! - **Closed**: the owner has left. If a session could not requeue all its messages, the owner stays registered
//!   without heartbeats instead: other workers then reap it and requeue them.
//! - **Lost**: the socket is closed or dead, a heartbeat or a script has failed for good, or other workers have
//!   reaped this owner. All sessions end with the error. The next connection of the same transport reaps the lost
//!   owner at once; without one, other workers do so once its heartbeats have been missing for long enough.
//!
//! For callers a connection has ended as soon as it is closing, closed or lost. No state has a timeout of its own:
//! the socket's health check finds out when it is dead, and an app may limit each answer by `socket_timeout`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{Claim, Error};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::RedisClient;
use crate::endpoint::{Endpoint, LostOwner, LostSession};
use crate::owner_name;
use crate::pulse::Pulse;
use crate::session_registry::SessionRegistry;
use crate::signals::EndReason;
use crate::taken::TakenLeases;

/// For how long after an answered request the owner is safe from being reaped, so that its worker may start tasks.
pub(crate) const CLAIM: Duration = Duration::from_secs(5);
/// The upper bound of `silence_limit`.
const SILENCE: Duration = Duration::from_secs(20);

/// A connection, as its sessions and its background tasks share it.
pub(crate) struct ConnectionState {
    pub client: RedisClient,
    /// The name under which this connection holds leases.
    pub owner: String,
    /// The machine or pod of this process (`owner_name.rs`).
    pub place: Option<String>,
    /// Paces the heartbeats.
    pub pulse: Arc<Pulse>,
    /// The leases that this connection may hold.
    pub taken: Arc<TakenLeases>,
    pub sessions: SessionRegistry,
    /// The leases whose messages are requeued without the mark "redelivered", each with an optional header to add.
    pub fresh: Mutex<HashMap<String, Option<(&'static str, u32)>>>,
    /// How many batches of leases it has requeued.
    pub requeued: AtomicU64,
    /// Wakes a caller that waits for a ledger when the holder of a ledger has changed.
    pub holder_changed: Notify,
    pub runtime: &'static Handle,
    /// What lost connections have left for the next one to clean up. All connections of the transport share both.
    pub lost_owners: watch::Sender<Vec<LostOwner>>,
    pub lost_sessions: Arc<Mutex<Vec<LostSession>>>,
    /// Locked while this connection takes over the leases of `lost_sessions` (`owner/carried.rs`).
    pub carrying: tokio::sync::Mutex<()>,
    /// The time up to which nobody reaps this owner, so that its worker may start tasks.
    pub claim: Arc<Claim>,
    /// The silence after which others may reap a worker.
    lost_after: Duration,
    /// Whether it renews its leases.
    pub renews: bool,
    /// The number of leases at which Celery's worker would be blocked by its pool, and so requeue no overdue leases.
    pub blocks_at: Option<u64>,
    /// A connection that is lost after this much silence has timed out rather than been reset, and sets `was_silent`.
    silence_limit: Duration,
    pub was_silent: AtomicBool,
    /// For a worker, a value that a restart or failover of Redis erases (`client/marks.rs`).
    pub mark: Option<String>,
    /// For a worker, a value that changes when Redis loses all its data (`owner/vanished.rs`).
    pub epoch: Option<String>,
    phase: watch::Sender<Phase>,
    registration: tokio::sync::Mutex<()>,
    /// Heartbeat and reaper.
    owner_tasks: Mutex<Vec<JoinHandle<()>>>,
    /// A session has ended without requeuing all its messages.
    has_abandoned_leases: AtomicBool,
}

#[derive(Debug, Clone)]
enum Phase {
    Open,
    Registered,
    Closing,
    Closed,
    Lost(Error),
}

impl Phase {
    /// Why the connection has ended; `None` while it can be used.
    fn end_reason(&self) -> Option<Error> {
        match self {
            Phase::Open | Phase::Registered => None,
            Phase::Closing | Phase::Closed => Some(Error::Lost("closed by the client".to_owned())),
            Phase::Lost(error) => Some(error.clone()),
        }
    }
}

impl ConnectionState {
    pub(crate) fn new(endpoint: &Endpoint, client: RedisClient, runtime: &'static Handle) -> Self {
        ConnectionState {
            fresh: Mutex::default(),
            requeued: AtomicU64::new(0),
            owner: owner_name::create(client.keys.namespace.owner_prefix, endpoint.terms),
            place: owner_name::place(),
            pulse: Arc::new(Pulse::new(endpoint.doze())),
            taken: Arc::default(),
            client,
            sessions: SessionRegistry::default(),
            holder_changed: Notify::new(),
            runtime,
            lost_owners: endpoint.lost_owners.clone(),
            lost_sessions: endpoint.lost_sessions.clone(),
            carrying: tokio::sync::Mutex::default(),
            claim: Arc::default(),
            lost_after: endpoint.terms.map(|terms| terms.lost_after).unwrap_or_default(),
            renews: endpoint.terms.is_none_or(|terms| terms.renews),
            blocks_at: endpoint.terms.and_then(|terms| terms.blocks_at),
            silence_limit: endpoint.target.sockets().timeout.map_or(SILENCE, |timeout| timeout.min(SILENCE)),
            was_silent: AtomicBool::new(false),
            mark: None,
            epoch: None,
            phase: watch::Sender::new(Phase::Open),
            registration: tokio::sync::Mutex::default(),
            owner_tasks: Mutex::default(),
            has_abandoned_leases: AtomicBool::new(false),
        }
    }

    /// Fails with the reason why the connection has ended, if it has.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.phase.borrow().end_reason().map_or(Ok(()), Err)
    }

    /// The client, unless the connection has ended.
    pub(crate) fn open_client(&self) -> Result<&RedisClient, Error> {
        self.check().map(|()| &self.client)
    }

    /// Extends the claim, because a request that was sent at `asked` has found this owner still registered.
    pub(crate) fn confirm_claim(&self, asked: Instant) {
        self.claim.extend(asked + CLAIM);
    }

    /// Extends it by the request's latency too. Otherwise a slow Redis would confirm only expired claims.
    pub(crate) fn confirm_claim_again(&self, asked: Instant) {
        self.claim.extend(asked + claim_length(asked.elapsed(), self.lost_after));
    }

    /// Waits until the connection ends, and returns why.
    pub(crate) async fn closed(&self) -> Error {
        let mut phase = self.phase.subscribe();
        let ended = phase.wait_for(|phase| phase.end_reason().is_some()).await;
        let reason = ended.ok().and_then(|phase| phase.end_reason());
        reason.unwrap_or_else(|| Error::Lost("closed".to_owned()))
    }

    /// Open → Registered: runs `start` unless the connection is registered already. `start` sends the first heartbeat
    /// and returns the tasks that run for as long as the connection is an owner.
    pub(crate) async fn register(
        &self,
        start: impl Future<Output = Result<Vec<JoinHandle<()>>, Error>>,
    ) -> Result<(), Error> {
        let _only_one = self.registration.lock().await;
        self.check()?;
        if matches!(*self.phase.borrow(), Phase::Registered) {
            return Ok(());
        }
        let tasks = start.await?;
        *lock(&self.owner_tasks) = tasks;
        let is_open = self.phase.send_if_modified(|phase| {
            let is_open = matches!(phase, Phase::Open);
            if is_open {
                *phase = Phase::Registered;
            }
            is_open
        });
        if !is_open {
            self.stop_owner_tasks();
        }
        self.check()
    }

    /// Open or Registered → Lost. All sessions learn of it.
    pub(crate) fn lose(&self, error: Error) {
        // `was_silent` is set before the phase changes, since whoever sees the end may read it at once.
        if self.check().is_ok() {
            self.was_silent.store(self.client.is_silent(self.silence_limit), Ordering::Relaxed);
        }
        let Some(last) = self.end(Phase::Lost(error.clone())) else { return };
        if matches!(last, Phase::Registered) {
            self.note_lost();
        }
        self.stop_owner_tasks();
        for session in self.sessions.take_all() {
            session.end(EndReason::Lost(error.clone()));
        }
    }

    /// Registered → Lost, because Redis no longer knows this owner. Returns the error.
    pub(crate) fn reaped(&self) -> Error {
        let reason = "this connection missed its heartbeats for too long, so its messages were requeued, or Redis has lost its data";
        // Nobody reaps an owner whose claim holds, so in that case Redis must have lost its data.
        let error = if self.claim.holds() { Error::data_loss() } else { Error::Lost(reason.to_owned()) };
        self.lose(error.clone());
        error
    }

    /// Open or Registered → Closing → Closed. Returns at once when the connection has ended already.
    pub(crate) async fn close(&self) {
        let Some(last) = self.end(Phase::Closing) else { return };
        let (ending, mut ended) = mpsc::channel(1);
        for session in self.sessions.all() {
            session.end(EndReason::Closing(ending.clone()));
        }
        drop(ending);
        while ended.recv().await.is_some() {}
        if matches!(last, Phase::Registered) {
            self.stop_owner_tasks();
            if self.has_abandoned_leases.load(Ordering::Relaxed) {
                self.note_lost();
            } else {
                self.leave().await;
            }
        }
        self.phase.send_replace(Phase::Closed);
    }

    /// A session ends without requeuing all its messages. The owner must stay registered, because only the leases of
    /// registered owners are requeued soon.
    pub(crate) fn abandon_leases(&self) {
        self.has_abandoned_leases.store(true, Ordering::Relaxed);
    }

    /// Removes this owner, and the queues that go with it.
    async fn leave(&self) {
        let (client, mut keys) = (&self.client, vec![self.client.keys.owned(&self.owner)]);
        if let Err(error) =
            client.call_with(&client.scripts.leave, &mut keys, |call| call.arg(&self.owner)).await
        {
            tracing::debug!("could not take leave of Redis: others will notice: {error}");
            self.note_lost();
        }
    }

    /// Asks the next connection to reap this owner, and to take over the lost sessions whose leases this one has kept.
    fn note_lost(&self) {
        // A `carrier` is the connection that has taken over the leases of a lost session.
        for session in lock(&self.lost_sessions).iter_mut() {
            session.carrier.take_if(|carrier| *carrier == self.owner);
        }
        let owner =
            LostOwner { name: self.owner.clone(), taken: self.taken.clone(), mark: self.mark.clone() };
        self.lost_owners.send_modify(|lost| lost.push(owner));
    }

    /// Moves on from Open or Registered, and returns which of them it was; `None` when the connection has ended
    /// already.
    fn end(&self, next: Phase) -> Option<Phase> {
        let mut last = None;
        self.phase.send_if_modified(|phase| {
            let is_first = phase.end_reason().is_none();
            if is_first {
                last = Some(std::mem::replace(phase, next));
            }
            is_first
        });
        last
    }

    fn stop_owner_tasks(&self) {
        lock(&self.owner_tasks).iter().for_each(JoinHandle::abort);
    }
}

/// [`CLAIM`] plus the latency, which may extend it up to half of `lost_after`.
fn claim_length(latency: Duration, lost_after: Duration) -> Duration {
    CLAIM + latency.min((lost_after / 2).saturating_sub(CLAIM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_answer_confirms_the_claim_unless_others_may_reap_its_owner() {
        let seconds = |(latency, lost_after)| {
            claim_length(Duration::from_secs(latency), Duration::from_secs(lost_after)).as_secs()
        };
        assert_eq!([(0, 60), (20, 60), (70, 60), (20, 1)].map(seconds), [5, 25, 30, 5]);
    }
}
