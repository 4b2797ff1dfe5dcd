//! The running worker, as its steps, its remote control commands and its election handlers see it.
//!
//! [`Consumer`] has no behaviour of its own: each component owns its state and the methods that change it.

use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_broker::{Connection, Error};
use celeriac_protocol::LamportClock;
use celeriac_results::ResultStore;

use super::cluster::Cluster;
use super::lifecycle::Lifecycle;
use super::limiter::Limiter;
use super::queues::{Change, ConsumedQueues};
use super::recovery_log::RecoveryLog;
use crate::base::shutdown::ShutdownHandle;
use crate::broker::connection::BrokerConnection;
use crate::broker::topology::Codec;
use crate::execute::{Pool, Unrun};
use crate::failed::Keeper;
use crate::metrics::TaskMetrics;
use crate::metrics::counters::Counters;
use crate::metrics::traffic::ClusterTraffic;
use crate::observe::events::{Dispatcher, Observer};
use crate::publish::Producer;
use crate::request::revokes::{RevokedResults, Revokes};
use crate::request::{Handovers, HeldRequests, TaskEntries};
use crate::settings::{AppSettings, InstalledCelery, Settings};
use crate::task::{Registry, Stop};

/// A running worker, as its steps and its remote control commands see it (Celery's `Consumer`).
pub struct Consumer {
    pub(crate) settings: Arc<Settings>,
    pub(crate) app: Arc<AppSettings>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) shutdown: ShutdownHandle,
    /// The broker of the tasks.
    pub(crate) broker: Arc<BrokerConnection>,
    /// The broker of `celeriac_control_url`.
    pub(crate) second_broker: Option<Arc<BrokerConnection>>,
    pub(crate) queues: ConsumedQueues,
    pub(crate) pool: Pool,
    pub(crate) tasks: Arc<TaskEntries>,
    pub(crate) requests: Arc<HeldRequests>,
    pub(crate) revokes: Arc<Revokes>,
    pub(crate) handovers: Arc<Handovers>,
    pub(crate) revoked_results: RevokedResults,
    /// `broker_connection_retry`.
    pub(crate) reconnects: bool,
    /// Whether a rejected message stays with the broker, as the app's kombu leaves it on SQS and Pub/Sub.
    pub(crate) keeps_rejected: bool,
    /// Handles the messages that cannot run here.
    pub(crate) unrun: Arc<Unrun>,
    /// Keeps failed tasks for an operator. `None` if neither broker can store them.
    pub(crate) keeper: Option<Arc<Keeper>>,
    pub(crate) installed: InstalledCelery, // facts about the Celery version of a Python app
    /// The queues that [`declare_task_queues`](Self::declare_task_queues) has not found, with the broker's answers.
    pub(crate) missing_queues: Mutex<Vec<(String, Error)>>,
    pub(crate) producer: Arc<Producer>,
    pub(crate) store: Arc<dyn ResultStore>,
    pub(crate) cluster: Cluster,
    /// `None` if neither broker can hold the recovery log.
    pub(crate) recovery: Option<Arc<RecoveryLog>>,
    /// Set if it has a limit store.
    pub(crate) limiter: Option<Arc<Limiter>>,
    pub(crate) events: Arc<Dispatcher>,
    pub(crate) observer: Option<Arc<dyn Observer>>, // the program's hooks, as before each heartbeat
    pub(crate) counters: Arc<Counters>,
    /// Only while metrics are served.
    pub(crate) metrics: Option<Arc<TaskMetrics>>,
    pub(crate) traffic: Arc<ClusterTraffic>,
    /// Decodes and encodes control messages for which Rust has no serializer.
    pub(crate) codec: Option<Arc<dyn Codec>>,
}

impl Consumer {
    /// The worker's name, `celery@host`.
    pub fn hostname(&self) -> &str {
        &self.settings.hostname
    }

    /// The settings of the worker.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The logical clock of all its messages.
    pub fn clock(&self) -> &Arc<LamportClock> {
        self.producer.clock()
    }

    /// Sends its events.
    pub fn events(&self) -> &Arc<Dispatcher> {
        &self.events
    }

    /// Its counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The number of messages between it and the rest of the cluster.
    pub fn chatter(&self) -> &ClusterTraffic {
        &self.traffic
    }

    /// The other workers that it knows.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Requests its shutdown.
    pub fn shutdown(&self) -> &ShutdownHandle {
        &self.shutdown
    }

    /// Sets the prefetch count, where 0 is no limit. With `None` it follows the size of the pool again.
    pub fn set_prefetch_count(&self, count: Option<u16>) {
        self.queues.set_fixed_prefetch(count);
    }

    /// The revoked tasks that it knows.
    pub fn revokes(&self) -> &Revokes {
        &self.revokes
    }

    /// Adds or replaces the tasks that its executor runs.
    #[doc(hidden)]
    pub fn declare_tasks(&self, registry: &Registry) {
        if self.limiter.is_none() && registry.has_limits() {
            tracing::error!(
                "A task with limits was added after the start, so they need celeriac_limits_url to apply"
            );
        }
        self.tasks.add(registry, &self.settings);
        registry.names().into_iter().for_each(|name| self.queues.notify(Change::RateLimit(name.to_owned())));
    }

    /// Consumes a queue too, as the settings describe it.
    #[doc(hidden)]
    pub fn consume(&self, name: &str) {
        self.queues.add(self.settings.queues.queue(Some(name)));
    }

    /// Why a resumable task should stop at its current checkpoint: `handover` or `revoked`. `None` lets it go on. `ran`
    /// is the time for which it has run, and `has_progress` says that this run has stored a checkpoint.
    #[doc(hidden)]
    pub fn at_checkpoint(
        &self,
        id: &str,
        ran: std::time::Duration,
        has_progress: bool,
    ) -> Option<&'static str> {
        let stop = match self.requests.find_running(id) {
            Some(info) => {
                self.handovers.stop_before(self.pool.executor.time_limit(&info), &info, ran, has_progress)
            }
            // A task's thread cannot be killed, so it may still run after its request has ended.
            None => self.revokes.contains(id).then_some(Stop::Revoked),
        };
        stop.map(|stop| if stop == Stop::Handover { "handover" } else { "revoked" })
    }

    /// Sends monitors an event with a warning about the running task with this id.
    #[doc(hidden)]
    pub fn warn_of(&self, id: &str, text: &str) {
        if let Some(info) = self.requests.find_running(id) {
            self.events.warning(&info, text);
        }
    }

    /// Whether it holds a task that waits or runs.
    #[doc(hidden)]
    pub fn holds_tasks(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Declares the queues that the worker is about to consume. A refusal is ignored here, and reported when it
    /// subscribes.
    ///
    /// # Errors
    /// [`Error::Lost`] while there is no connection.
    pub async fn declare_task_queues(&self) -> Result<(), Error> {
        let connection = self.connection()?;
        for queue in self.queues.all() {
            // A queue that was deleted has lost the messages of the countdowns that wait here. `consume/rescue.rs`
            // needs to know that, and after the declaration nothing would show it.
            if self.holds_tasks()
                && let Err(error @ Error::NotFound(_)) = connection.queue_len(queue.name()).await
            {
                lock(&self.missing_queues).push((queue.name().to_owned(), error));
            }
            if let Err(lost @ Error::Lost(_)) = connection.declare(&queue.topology()).await {
                return Err(lost);
            }
        }
        Ok(())
    }

    /// The connection that consumes.
    ///
    /// # Errors
    /// [`Error::Lost`] while there is none.
    pub fn connection(&self) -> Result<Arc<dyn Connection>, Error> {
        self.broker.current()
    }

    /// The broker that carries events, remote control, mingle and gossip.
    pub(crate) fn control_broker(&self) -> &Arc<BrokerConnection> {
        self.second_broker.as_ref().unwrap_or(&self.broker)
    }

    /// Seconds since the start, by a monotonic clock: the time base of heartbeats and gossip.
    pub(crate) fn steady(&self) -> f64 {
        self.lifecycle.uptime().as_secs_f64()
    }
}
