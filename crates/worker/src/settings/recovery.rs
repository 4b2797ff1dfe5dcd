//! How the workers of an app recover each other's tasks, and the queues that they use for it.

use std::time::Duration;

use celeriac_broker::url::sanitize;
use celeriac_broker::{Queue, Topology, Transport};
use xxhash_rust::xxh3::xxh3_64;

use crate::broker::topology::{harmless, own_queue};
use crate::settings::{Config, Policy};

/// How long the broker keeps the log of an app without workers.
pub(crate) const UNUSED: Duration = Duration::from_secs(14 * 86_400);
/// The schemes of `result_backend` with which no other worker sees a result.
const UNSHARED: [&str; 5] = ["", "disabled", "rpc", "memory", "cache+memory"];

/// How the workers of an app recover each other's tasks.
#[derive(Debug, Clone)]
pub struct RecoverySettings {
    pub(crate) app: String,
    /// The name of the queue that is the recovery log.
    pub(crate) queue: String,
    /// The silence after which a worker counts as dead. With `None`, only a certain death counts.
    pub(crate) lost_after: Option<Duration>,
    /// How long a late task waits after a second worker has died with it.
    pub(crate) backoff: Duration,
    /// A hash of the result store's URL, without its password.
    pub(crate) store: String,
    /// Whether a worker can read the results that another has stored.
    pub(crate) shares_results: bool,
    /// Whether the result backend is `rpc://`, whose results are messages to their callers.
    pub(crate) replies: bool,
    /// Whether a send by a task returns only when the broker has the message.
    pub(crate) confirms_sends: bool,
    /// Whether tasks send their retries without telling the worker, so that a dead worker's task may still be queued.
    pub(crate) hides_retries: bool,
    pub(crate) policy: Policy,
}

impl RecoverySettings {
    /// The settings of the app with this id and this `result_backend`.
    pub fn new(app: &str, store: Option<&str>, config: &Config, policy: Policy) -> Self {
        let readable: String = app.chars().filter(char::is_ascii_alphanumeric).take(40).collect();
        let lost_after = Some(policy.lost_after).filter(|silence| !silence.is_zero());
        RecoverySettings {
            app: app.to_owned(),
            queue: format!("celeriac.recovery.{readable}.{:016x}", xxh3_64(app.as_bytes())),
            lost_after: lost_after.map(|silence| silence.clamp(Duration::from_secs(1), UNUSED)),
            backoff: config.celeriac_recovery_backoff.min(UNUSED),
            store: Self::hash_store(store.unwrap_or_default()),
            shares_results: store
                .is_some_and(|url| !UNSHARED.contains(&url.split(':').next().unwrap_or(url))),
            replies: store.is_some_and(|url| url.split(':').next() == Some("rpc")),
            confirms_sends: true,
            hides_retries: false,
            policy,
        }
    }

    /// Hashes a `result_backend`. Workers compare these hashes to tell whether they have the same store.
    pub fn hash_store(url: &str) -> String {
        format!("{:016x}", xxh3_64(sanitize(url, "").as_bytes()))
    }

    /// Replaces the hash of the store, for a Rust program that reaches a Python app's store by another URL.
    #[must_use]
    pub fn with_store(self, hash: String) -> Self {
        RecoverySettings { store: hash, ..self }
    }

    /// Says whether the broker confirms what a Python app's tasks send. If not, a redelivery is usually not skipped,
    /// because the messages of the first run may be lost.
    #[must_use]
    pub fn confirming_sends(self, confirms_sends: bool) -> Self {
        RecoverySettings { confirms_sends, ..self }
    }

    /// Sets `hides_retries`, which is true for a Python app that runs in Celery's own pools.
    #[must_use]
    pub fn hiding_retries(self, hides_retries: bool) -> Self {
        RecoverySettings { hides_retries, ..self }
    }

    /// Whether recovery is on and this broker can keep the log. That takes exclusive consumers and durable queues.
    pub fn suits(&self, transport: &dyn Transport) -> bool {
        self.policy.recovers && transport.capabilities().ledgers && transport.capabilities().durable
    }

    /// The log, and the queue of *referrals*: verdicts that the judge cannot carry out and leaves to other workers.
    pub fn queues(&self, transport: &dyn Transport) -> Topology {
        let queues = [&self.queue, &self.referrals()].map(|name| declaration(name, transport));
        Topology { queues: queues.into(), ..Topology::default() }
    }

    pub(crate) fn referrals(&self) -> String {
        format!("{}.referred", self.queue)
    }

    /// The queue in which a worker gets the judge's answers. `id` is random.
    pub fn answers(id: &str) -> Topology {
        Topology { queues: vec![own_queue(&format!("celeriac.{id}"))], ..Topology::default() }
    }
}

/// Declares one of these queues. `harmless` adds arguments that protect it from the operator's RabbitMQ policies.
pub(crate) fn declaration(name: &str, transport: &dyn Transport) -> Queue {
    let mut queue = harmless(Queue { expires: Some(UNUSED), ..Queue::new(name) });
    if transport.capabilities().quorum_queues {
        // A quorum queue has no exclusive consumers, and keeps transient messages.
        queue.arguments.insert("x-queue-type", "classic");
    }
    queue
}
