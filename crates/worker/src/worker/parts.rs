//! What a program provides for its worker.

use std::sync::Arc;

use celeriac_broker::Transport;
use celeriac_results::ResultStore;

use crate::publish::Producer;
use crate::settings::{AppSettings, InstalledCelery, Settings};
use crate::task::Registry;

/// All that [`Worker::new`](crate::Worker::new) needs.
pub struct Parts {
    /// Those of this worker.
    pub settings: Settings,
    /// Those of all workers of its app.
    pub app: Arc<AppSettings>,
    /// The broker from which it consumes.
    pub transport: Arc<dyn Transport>,
    /// The result store of native tasks.
    pub store: Arc<dyn ResultStore>,
    /// Sends the calls of its tasks, its events and its replies.
    pub producer: Arc<Producer>,
    /// Its tasks.
    pub registry: Registry,
    /// The limit store.
    pub limits: Option<celeriac_limits::Store>,
    /// Whether the prefetch count of native tasks follows their durations, instead of `worker_prefetch_multiplier`.
    pub prefetches_by_time: bool,
    /// What a Python app adds. A Rust program has the default.
    pub host: Host,
}

/// The facts about a Python app that change the worker's behaviour.
#[derive(Default)]
pub struct Host {
    /// The app's Celery and kombu.
    pub installed: InstalledCelery,
    /// `broker_connection_retry` is off, so the worker ends when it loses the broker, after its running tasks.
    pub ends_without_broker: bool,
    /// Whether rejected messages stay with SQS and Pub/Sub, as the app's kombu leaves them.
    pub keeps_rejected: bool,
    /// Whether the app's results are in the database of its broker, so that the end of a task is one commit.
    pub shares_database: bool,
}
