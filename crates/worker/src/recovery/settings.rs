//! How the workers of an app recover each other's tasks, and the queues that they use for it.

use std::time::Duration;

use celeriac_broker::{Queue, Topology, Transport};
use xxhash_rust::xxh3::xxh3_64;

use crate::broker::topology::{harmless, own_queue};
use crate::settings::ExtraConfig;

/// How long the broker keeps the log of an app without workers.
const UNUSED: Duration = Duration::from_secs(14 * 86_400);

/// How the workers of an app recover each other's tasks.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct RecoverySettings {
    /// The name of the log.
    pub(crate) queue: String,
    /// The silence after which a worker counts as dead.
    pub(crate) lost_after: Option<Duration>,
    /// The delay of a task's second recovery.
    pub(crate) backoff: Duration,
}

impl RecoverySettings {
    /// The settings of the app with this id.
    pub fn new(app: &str, config: &ExtraConfig) -> Self {
        let readable: String = app.chars().filter(char::is_ascii_alphanumeric).take(40).collect();
        let lost_after = Some(config.celeriac_lost_after).filter(|silence| !silence.is_zero());
        RecoverySettings {
            queue: format!("celeriac.recovery.{readable}.{:016x}", xxh3_64(app.as_bytes())),
            lost_after: lost_after.map(|silence| silence.clamp(Duration::from_secs(1), UNUSED)),
            backoff: config.celeriac_recovery_backoff.min(UNUSED),
        }
    }

    /// Whether a broker can have the log: it has exclusive consumers, and outlasts a worker.
    pub fn suits(transport: &dyn Transport) -> bool {
        transport.has_ledgers() && transport.capabilities().durable
    }

    /// The log.
    pub fn log(&self, transport: &dyn Transport) -> Topology {
        let mut queue = harmless(Queue { expires: Some(UNUSED), ..Queue::new(&self.queue) });
        if transport.capabilities().quorum_queues {
            // A quorum queue has no exclusive consumers.
            queue.arguments.insert("x-queue-type", "classic");
        }
        Topology { queues: vec![queue], ..Topology::default() }
    }

    /// The queue in which a worker gets the judge's answers. `id` is random.
    pub fn answers(id: &str) -> Topology {
        Topology { queues: vec![own_queue(&format!("celeriac.{id}"))], ..Topology::default() }
    }
}
