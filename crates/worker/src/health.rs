//! Answers health checks and scrapes. `celeriac::cli` serves the answers by HTTP and in a file, and a program gets
//! them from [`Health`].
//!
//! | the worker | started | live | ready |
//! |---|---|---|---|
//! | imports the app, starts its first child | no | yes | no |
//! | connects, or has lost the broker | yes | yes | no |
//! | has a broker that cannot deliver (`broker_check.rs`) | yes | yes | no |
//! | has writes that wait for the result store or the broker | yes | yes | no |
//! | keeps dropping results | yes | yes | no |
//! | has had its results refused for the liveness timeout, and runs no long task | yes | no | no |
//! | consumes, however long its tasks take | yes | yes | yes |
//! | has processes that do not respond (`pool_check.rs`) | yes | no | no |
//! | shuts down | yes | yes | no |
//!
//! A worker that is not live gets killed with its tasks. Only faults that a restart repairs count for that.

mod broker_check;
mod pool_check;
mod procfs;
mod queue_lengths;
mod scrape;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use self::broker_check::BrokerCheck;
pub use self::pool_check::ChildProcesses;
use self::pool_check::PoolCheck;
pub(crate) use self::procfs::ProcessStat;
use self::queue_lengths::QueueLengths;
use crate::base::shutdown::Shutdown;
use crate::base::wall;
use crate::metrics::Exposition;
use crate::request::Stage;
use crate::shared::Consumer;

const DROPPING: &str = "results are not stored";
/// A task that has run for so many seconds may outlast the grace period of a restart.
const LONG_TASK: f64 = 1.0;

/// A question about the health of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// Has it loaded its app and started its pool?
    Startup,
    /// Do its processes respond?
    Live,
    /// Does it consume its queues?
    Ready,
}

/// Answers the health checks and scrapes of one worker, also before the worker exists and after its end. It is
/// unrelated to the command `celeriac monitor`.
#[derive(Default)]
pub struct Monitor {
    pub(crate) measures_tasks: bool,
    consumer: OnceLock<Weak<Consumer>>,
    children: OnceLock<Arc<dyn ChildProcesses>>,
    has_started: AtomicBool,
    liveness_timeout: Duration,
    pool_check: PoolCheck,
    broker_check: BrokerCheck,
    queue_lengths: QueueLengths,
}

impl Monitor {
    /// Creates a monitor. A fault must last for `liveness_timeout` before the worker is not live. Tasks have
    /// metrics only with `measures_tasks`.
    pub fn new(liveness_timeout: Duration, measures_tasks: bool) -> Self {
        let pool_check = PoolCheck::new(liveness_timeout);
        Monitor { measures_tasks, liveness_timeout, pool_check, ..Monitor::default() }
    }

    /// Includes the processes of a pool in the checks. Call it once, before the worker runs.
    pub fn include(&self, children: Arc<dyn ChildProcesses>) {
        let _ = self.children.set(children);
    }

    /// Answers a probe. An error is the reason why it fails. Call it on the worker's event loop, so that an answer
    /// proves that the loop runs.
    pub fn check(&self, probe: Probe) -> Result<(), String> {
        let running = self.consumer().filter(|consumer| consumer.shutdown.current() == Shutdown::No);
        match (probe, running) {
            (Probe::Startup | Probe::Ready, _) if !self.has_started() => Err("starting".to_owned()),
            (Probe::Startup, _) | (Probe::Live, None) => Ok(()),
            (Probe::Live, Some(consumer)) if self.needs_restart(&consumer) => Err(DROPPING.to_owned()),
            (Probe::Live, Some(_)) => self.pool_check.verdict(),
            (Probe::Ready, None) => Err("shutting down".to_owned()),
            (Probe::Ready, Some(consumer)) => match consumer.lifecycle.state() {
                _ if consumer.queues.count() == 0 => Err("no queue is consumed".to_owned()),
                _ if consumer.pool.backend.has_outage() => Err("the result store is unreachable".to_owned()),
                _ if consumer.pool.outbox.writes.waiting().total() > 0 => {
                    Err("messages wait for the broker".to_owned())
                }
                _ if self.dropping_results().is_some() => Err(DROPPING.to_owned()),
                // `consumes` is also true if no message arrives. That is normal for the standby of a queue with a
                // single active consumer, which must not block a rolling update.
                state if state.consumes() => self.pool_check.verdict().and(self.broker_check.verdict()),
                state => Err(state.to_string()),
            },
        }
    }

    /// All metrics in the text format of Prometheus. This waits for the broker for at most 2 s.
    pub async fn metrics(&self) -> String {
        let mut out = Exposition::default();
        let passes = |probe| u8::from(self.check(probe).is_ok());
        out.gauge("celeriac_worker_live", "Whether the liveness check passes.").value(passes(Probe::Live));
        out.gauge("celeriac_worker_ready", "Whether the worker is consuming.").value(passes(Probe::Ready));
        if let Some(consumer) = self.consumer() {
            scrape::write(&mut out, &consumer);
            self.queue_lengths.write(&mut out, &consumer).await;
        }
        out.finish()
    }

    pub(crate) async fn watch(&self, consumer: &Arc<Consumer>) -> ! {
        let _ = self.consumer.set(Arc::downgrade(consumer));
        let pool = async {
            if let Some(children) = self.children.get() {
                self.pool_check.run(consumer, &**children, &self.broker_check).await;
            }
        };
        tokio::join!(self.broker_check.run(consumer), pool).0
    }

    fn consumer(&self) -> Option<Arc<Consumer>> {
        self.consumer.get()?.upgrade()
    }

    /// `Some` while results keep getting lost, with the time for which the store has refused them.
    fn dropping_results(&self) -> Option<Duration> {
        self.children.get()?.dropping_results()
    }

    /// Whether the store has refused results for the liveness timeout. A restart may repair that, as by reading a
    /// changed password. It is false while a long task runs, because Celery's worker would let that task finish.
    fn needs_restart(&self, consumer: &Consumer) -> bool {
        let has_long_task = || {
            let running = consumer.requests.at(Stage::Active);
            running.iter().filter_map(|info| info.progress.started()).any(|at| wall::now() - at >= LONG_TASK)
        };
        self.dropping_results().is_some_and(|refused_for| refused_for > self.liveness_timeout)
            && !has_long_task()
    }

    /// Whether the pool has ever been able to run a task. It stays true while children are replaced.
    fn has_started(&self) -> bool {
        let has_pool = self.consumer().is_some_and(|consumer| {
            // A pool that scales from zero has no child until a task arrives.
            consumer.pool.executor.concurrency() == 0
                || consumer.counters.succeeded.value() > 0
                || self.children.get().is_none_or(|children| !children.started().is_empty())
        });
        self.has_started.fetch_or(has_pool, Ordering::Relaxed) || has_pool
    }
}

/// The health checks and metrics of a worker, from [`Worker::health`](crate::Worker::health). Cheap to clone.
///
/// It answers before the worker runs and after its end, as the command line does with `--http`.
#[derive(Clone)]
pub struct Health(pub(crate) Arc<Monitor>);

/// Why a health check fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NotHealthy(String);

impl Health {
    pub(crate) fn new() -> Self {
        // The timeout is for child processes, which native tasks do not have.
        Health(Arc::new(Monitor::new(Duration::MAX, /* measures_tasks */ true)))
    }

    /// Answers a probe. For a worker in Rust, [`Probe::Ready`] says most: the broker delivers, and the worker consumes.
    ///
    /// # Errors
    /// When the probe fails.
    pub fn check(&self, probe: Probe) -> Result<(), NotHealthy> {
        self.0.check(probe).map_err(NotHealthy)
    }

    /// All metrics in the text format of Prometheus. This waits for the broker for at most 2 s.
    pub async fn metrics(&self) -> String {
        self.0.metrics().await
    }
}

impl std::fmt::Debug for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Health").field("ready", &self.check(Probe::Ready)).finish()
    }
}
