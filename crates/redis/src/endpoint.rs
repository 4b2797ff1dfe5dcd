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
    /// The connections that have ended without unregistering. The next one requeues what they held.
    pub lost_owners: watch::Sender<Vec<LostOwner>>,
    /// The sessions of such connections. The next one first takes over the leases of their tasks (`owner/carried.rs`).
    pub lost_sessions: Arc<Mutex<Vec<LostSession>>>,
    /// Set for the connection of a worker.
    pub terms: Option<LeaseTerms>,
    pub polling_interval: Option<Duration>,
}

impl Endpoint {
    /// For how long a connection may doze (`pulse.rs`). Only a worker's does: others hold locks by being alive.
    pub(crate) fn doze(&self) -> Option<Duration> {
        self.terms.and(self.polling_interval)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct LostOwner {
    pub name: String,
    pub taken: Arc<TakenLeases>,
    /// The server's mark when it connected (`client/marks.rs`).
    pub mark: Option<String>,
}

/// The warnings about this server that have been logged, since each comes only once.
#[derive(Debug, Default)]
pub(crate) struct Logged {
    /// It does not notify of changed lists.
    pub polling: AtomicBool,
    /// It does not show whether it has restarted.
    pub hidden_restarts: AtomicBool,
}

/// A session whose tasks may still run, or whose last acknowledgements may not have arrived.
#[derive(Clone)]
pub(crate) struct LostSession {
    /// What precedes the tags of its leases. There are several while it is not certain that a renaming has arrived.
    pub prefixes: Vec<String>,
    pub unsettled: AskUnsettled,
    /// The server's mark, epoch and address when the session connected (`client/marks.rs`, `owner/vanished.rs`).
    pub mark: Option<String>,
    pub epoch: Option<String>,
    pub display_url: String,
    /// Whether its connection has ended only because Redis was silent. Celery's would have waited, and then have settled.
    pub was_silent: bool,
    pub question: Arc<Mutex<Option<LeaseQuestion>>>,
    /// The owner that has its leases now.
    pub carrier: Option<String>,
    /// The tags of the leases that the carrier keeps, and when it has renewed them.
    pub carried: Option<(Vec<u64>, Instant)>,
}

/// A worker's question which of these leases Redis has lost (`owner/vanished.rs`).
pub(crate) struct LeaseQuestion {
    pub tags: Vec<u64>,
    pub answer: oneshot::Sender<Vec<u64>>,
}

impl fmt::Debug for LostSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.prefixes.fmt(f)
    }
}
