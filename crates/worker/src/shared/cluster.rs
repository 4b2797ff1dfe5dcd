//! What mingle, gossip, the heartbeats and remote control share: the other workers as this one knows them, and its
//! elections.
//!
//! The *cluster exchange* carries gossip by watchers, and a *mailbox* is a worker's queue on it. The *roster* is the
//! leader's list of all workers, and a *beat* is the leader's heartbeat.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use celeriac_cluster::NodeId;
use celeriac_cluster::gossip::Gossip as Classic;
use celeriac_cluster::heart::Heart;
use celeriac_cluster::membership::message::{ALL, Beat, Key};
use celeriac_cluster::membership::{self, Status};
use celeriac_cluster::state::Worker as Member;
use celeriac_protocol::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

use crate::broker::connection::{BrokerConnection, Mailbox};
use crate::broker::topology::ClusterExchange;

/// If the broker takes longer to create a mailbox, it is busy with many workers that start.
const BUSY: Duration = Duration::from_millis(300);
/// The most elections that wait.
pub(crate) const ELECTIONS: usize = 100;

/// The other workers, as this one knows them.
pub struct Cluster {
    pub(crate) exchange: ClusterExchange,
    /// The name of this worker on the cluster exchange.
    pub(crate) node: NodeId,
    heart: Mutex<Heart>,
    /// The mailbox on the cluster exchange, from mingle until gossip uses it.
    mailbox: Mutex<Option<ClusterMailbox>>,
    /// Whether the broker was slow to open the last mailbox.
    is_broker_busy: AtomicBool,
    membership: Mutex<Option<Membership>>,
    /// The elections that wait for gossip to start.
    early_elections: Mutex<Vec<Election>>,
    elections: Mutex<Option<mpsc::Sender<Election>>>,
    /// The running actions of won elections.
    won: Mutex<JoinSet<()>>,
    /// Whether the events of all workers are received, including those of this worker.
    receives_events: AtomicBool,
    /// Who waits for the leader's answer about the load of the members.
    load_waiter: Mutex<Option<oneshot::Sender<Value>>>,
}

// All that changes is behind locks or atomic, and stays usable after a panic.
impl UnwindSafe for Cluster {}
impl RefUnwindSafe for Cluster {}

pub(crate) struct ClusterMailbox {
    pub(crate) mailbox: Mailbox,
    /// The last beat of a leader that was received.
    pub(crate) beat: Option<Beat>,
}

/// The state machine that knows the other workers. It outlives connections.
pub(crate) enum Membership {
    Classic(Box<Classic>),
    Watch(Box<membership::Membership>),
}

/// An election in which this worker is a candidate.
pub(crate) struct Election {
    pub(crate) id: String,
    pub(crate) topic: String,
    pub(crate) action: Value,
}

/// A random name on the cluster exchange.
pub(crate) fn random_node() -> NodeId {
    NodeId(Uuid::new_v4().as_u64_pair().1)
}

impl Cluster {
    pub(crate) fn new(heart: Heart, exchange: ClusterExchange) -> Self {
        Cluster {
            exchange,
            node: random_node(),
            heart: Mutex::new(heart),
            mailbox: Mutex::default(),
            is_broker_busy: AtomicBool::new(false),
            membership: Mutex::default(),
            early_elections: Mutex::default(),
            elections: Mutex::default(),
            won: Mutex::default(),
            receives_events: AtomicBool::new(false),
            load_waiter: Mutex::default(),
        }
    }

    /// The other known workers; none without gossip.
    pub fn members(&self) -> Vec<Member> {
        match &*self.membership() {
            Some(Membership::Classic(classic)) => classic.members().cloned().collect(),
            Some(Membership::Watch(watch)) => watch.members().collect(),
            None => Vec::new(),
        }
    }

    /// The leader and other facts about the cluster as a whole. `None` in classic gossip, where each worker
    /// only knows its own view.
    pub fn standing(&self) -> Option<Status> {
        self.with_watch(|watch| watch.status())
    }

    /// Reads the state of gossip by watchers, if that is used.
    pub(crate) fn with_watch<T>(&self, read: impl FnOnce(&membership::Membership) -> T) -> Option<T> {
        match &*self.membership() {
            Some(Membership::Watch(watch)) => Some(read(watch)),
            _ => None,
        }
    }

    /// The names of all members, this worker included, in the order of the roster. Empty in classic gossip.
    pub(crate) fn roster(&self) -> Vec<Arc<str>> {
        self.with_watch(|watch| watch.roster().iter().map(|member| member.hostname.clone()).collect())
            .unwrap_or_default()
    }

    /// The other members that gossip by watchers.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        let nodes = |watch: &membership::Membership| {
            watch.roster().iter().filter_map(|member| member.node).filter(|node| *node != self.node).collect()
        };
        self.with_watch(nodes).unwrap_or_default()
    }

    /// Takes part in an election: one of the candidates with the same id carries out the action. Returns
    /// false if that is not possible now, and always without gossip.
    pub fn election(&self, id: String, topic: String, action: Value) -> bool {
        let election = Election { id, topic, action };
        lock(&self.elections).as_ref().is_some_and(|elections| elections.try_send(election).is_ok())
    }

    /// Like [`election`](Self::election), but an election waits if gossip has not started on this connection.
    #[doc(hidden)]
    pub fn election_when_connected(&self, id: String, topic: String, action: Value) -> bool {
        let (elections, election) = (lock(&self.elections), Election { id, topic, action });
        if let Some(elections) = &*elections {
            return elections.try_send(election).is_ok();
        }
        let mut early = lock(&self.early_elections);
        let has_room = early.len() < ELECTIONS;
        early.extend(has_room.then_some(election));
        has_room
    }

    /// Sets the channel to the gossip that takes part in elections; `None` while there is none.
    pub(crate) fn set_elections(&self, elections: Option<mpsc::Sender<Election>>) {
        let mut current = lock(&self.elections);
        if let Some(elections) = &elections {
            for election in lock(&self.early_elections).drain(..) {
                let _ = elections.try_send(election); // a new channel has room for all of them
            }
        }
        *current = elections;
    }

    /// Returns a receiver for the leader's next answer about the load of the members, which [`on_load`](Self::on_load)
    /// gets.
    pub(crate) fn expect_load(&self) -> oneshot::Receiver<Value> {
        let (waiter, answer) = oneshot::channel();
        *lock(&self.load_waiter) = Some(waiter);
        answer
    }

    pub(crate) fn on_load(&self, answer: Value) {
        if let Some(waiter) = lock(&self.load_waiter).take() {
            let _ = waiter.send(answer); // it may have given up
        }
    }

    pub(crate) fn heart(&self) -> MutexGuard<'_, Heart> {
        lock(&self.heart)
    }

    pub(crate) fn membership(&self) -> MutexGuard<'_, Option<Membership>> {
        lock(&self.membership)
    }

    pub(crate) fn won(&self) -> MutexGuard<'_, JoinSet<()>> {
        lock(&self.won)
    }

    pub(crate) async fn open_mailbox(&self, broker: &BrokerConnection) -> Result<Mailbox, Error> {
        let keys = [ALL.to_owned(), Key::Node(self.node).to_string()];
        let topology = self.exchange.mailbox(&Uuid::new_v4().to_string(), &keys);
        let begun = Instant::now();
        let mailbox = broker.listen(&topology).await?;
        self.is_broker_busy.store(begun.elapsed() > BUSY, Ordering::Relaxed);
        Ok(mailbox)
    }

    pub(crate) fn is_broker_busy(&self) -> bool {
        self.is_broker_busy.load(Ordering::Relaxed)
    }

    /// Keeps the mailbox for gossip. `None` closes one that is kept.
    pub(crate) fn keep_mailbox(&self, mailbox: Option<ClusterMailbox>) {
        *lock(&self.mailbox) = mailbox;
    }

    pub(crate) fn take_mailbox(&self) -> Option<ClusterMailbox> {
        lock(&self.mailbox).take()
    }

    pub(crate) fn receives_events(&self) -> bool {
        self.receives_events.load(Ordering::Relaxed)
    }

    pub(crate) fn set_receives_events(&self, receives: bool) {
        self.receives_events.store(receives, Ordering::Relaxed);
    }

    /// Whether this worker answers a `hello` that is addressed to all. Workers that do not gossip by watchers
    /// always answer.
    ///
    /// `watched` says whether the watchers have answered the sender, and is `None` for a sender that knows no watchers,
    /// such as Celery's worker. `knows_revokes` says whether this worker has revokes to share. `limit` is the most
    /// workers that answer in place of the watchers.
    pub(crate) fn answers_hello(
        &self,
        hostname: &str,
        watched: Option<bool>,
        knows_revokes: bool,
        limit: usize,
    ) -> bool {
        let membership = self.membership();
        let watch = match &*membership {
            Some(Membership::Watch(watch)) => watch,
            Some(Membership::Classic(_)) => return true,
            // Gossip has not started here. Another starting celeriac gets an answer only if there are revokes to share.
            None => return watched.is_none() || knows_revokes,
        };
        let Status { lead, watchers, size, .. } = watch.status();
        let watches = |name: &str| watchers.iter().any(|watcher| **watcher == *name);
        // Whether this worker is among the first `limit` of the roster, with or without the watchers.
        let is_next = |with_watchers: bool| {
            let listening = watch.roster().iter().filter(|member| member.node.is_some());
            let mut next =
                listening.filter(|member| with_watchers || !watches(&member.hostname)).take(limit).peekable();
            // If there are no other workers, the watchers answer.
            next.peek().is_none() || next.any(|member| *member.hostname == *hostname)
        };
        match (watched, lead) {
            // Celery's workers get their answer from the watchers, or from all workers while there is no leader.
            (None, None) => true,
            (None, Some(_)) => watches(hostname),
            // Without a leader, few answer, because a thousand workers may start at once and greet each other.
            (Some(_), None) if size < 2 => knows_revokes,
            (Some(_), None) => is_next(/* with_watchers */ true),
            // The watchers have answered, so the sender has the revoked ids already.
            (Some(true), Some(_)) => false,
            // The watchers may be lost: the workers after them in the roster answer.
            (Some(false), Some(_)) => is_next(/* with_watchers */ false),
        }
    }
}
