//! What the connections of one transport share: the server, the names of keys, and what lost connections have left behind.

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::{AskUnsettled, LeaseTerms};
use celeriac_redis_client::Target;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::keys::Keys;
use crate::taken::TakenLeases;

#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub target: Target,
    pub keys: Arc<Keys>,
    pub logged: Arc<Logged>,
    /// Whether `MOVED` is worth another attempt: this address has had the keys before, or is one of several.
    pub retries_moved: Arc<AtomicBool>,
    /// The connections that have ended without unregistering. The next one requeues what they held.
    pub lost_owners: watch::Sender<Vec<LostOwner>>,
    /// The sessions of such connections. Before it requeues, the next one takes over the leases of their running tasks.
    pub lost_sessions: Arc<Mutex<Vec<LostSession>>>,
    /// The rules for a worker's leases; `None` for any other client.
    pub terms: Option<LeaseTerms>,
    pub polling_interval: Option<Duration>,
}

impl Endpoint {
    /// For how long an idle connection may *doze*, that is, send no heartbeats. Only a worker's may: other connections
    /// use exclusive subscriptions as locks, which their heartbeats keep.
    pub(crate) fn doze(&self) -> Option<Duration> {
        self.terms.and(self.polling_interval)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct LostOwner {
    /// The name under which the lost connection was registered and held its leases.
    pub name: String,
    /// The numbers of the leases that Redis may still have for it.
    pub taken: Arc<TakenLeases>,
    /// A value from the time of connecting that a restart of Redis erases (`client/marks.rs`).
    pub mark: Option<String>,
}

/// The warnings about this server that have been logged, since each comes only once.
#[derive(Debug, Default)]
pub(crate) struct Logged {
    /// The server does not notify of changed lists.
    pub polling: AtomicBool,
    /// The server does not show whether it has restarted.
    pub hidden_restarts: AtomicBool,
}

/// A session whose tasks may still run, or whose last acknowledgements may not have arrived.
#[derive(Clone)]
pub(crate) struct LostSession {
    /// `owner.session.`, with which the names of its leases begin. Taking the leases over renames them and adds a
    /// prefix. The earlier ones stay until Redis has confirmed that.
    pub prefixes: Vec<String>,
    /// Asks the worker which of the deliveries are acknowledged by now, and which still run.
    pub unsettled: AskUnsettled,
    /// From the time of connecting: `mark` changes with a restart of Redis, `epoch` with a loss of all its data
    /// (`owner/vanished.rs`), and `display_url` with another server.
    pub mark: Option<String>,
    pub epoch: Option<String>,
    pub display_url: String,
    /// Whether the connection has only timed out. Celery would have kept waiting and then acknowledged its failed
    /// tasks, so these are not requeued.
    pub was_silent: bool,
    /// Whether a cluster has moved the keys to another node. Nothing is missing there, although its mark differs.
    pub has_moved: bool,
    pub question: Arc<Mutex<Option<LeaseQuestion>>>,
    /// The name of the connection that has taken over its leases.
    pub carrier: Option<String>,
    /// The tags of the leases that the carrier keeps, and when it has renewed them.
    pub carried: Option<(Vec<u64>, Instant)>,
}

/// A worker's request to find out which of these leases Redis has lost with its data (`owner/vanished.rs`).
pub(crate) struct LeaseQuestion {
    pub tags: Vec<u64>,
    pub answer: oneshot::Sender<Vec<u64>>,
}

impl fmt::Debug for LostSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.prefixes.fmt(f)
    }
}
