//! The interface of executors, which run requests.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::{Map, Value};
use tokio::sync::watch;

use super::backend::Backend;
use super::unrun::Unrun;
use crate::base::outbox::Outbox;
use crate::base::shutdown::ShutdownHandle;
use crate::failed::{Failed, Keeper};
use crate::metrics::counters::Counters;
use crate::observe::events::Dispatcher;
use crate::publish::Producer;
use crate::request::revokes::Revokes;
use crate::request::{Request, RequestInfo};
use crate::settings::{AppSettings, Settings};

/// Runs requests concurrently (Celery's pool). It checks as late as possible whether a request is revoked, sends events
/// and updates the counters, and settles every request. A request that it drops is delivered again.
#[async_trait]
pub trait Executor: Send + Sync {
    /// The most requests that run at once.
    fn concurrency(&self) -> usize;

    /// Changes how many requests run at once, as far as possible. Running requests are not affected.
    fn resize(&self, concurrency: usize);

    /// Adds a request, which starts after the next [`wake`](Self::wake). The prefetch limit bounds how many wait.
    fn submit(&self, request: Box<Request>);

    /// Starts submitted requests. If it returns true, more of them could run at once: call it again soon, so
    /// that short tasks do not wait behind one that turns out to be long.
    fn wake(&self) -> bool;

    /// The number of deliveries that it wants prefetched, where that is more than the usual limit. It changes with the
    /// tasks that run. When the usual limit applies again, [`discard_waiting`](Self::discard_waiting) is called.
    fn prefetch_boost(&self) -> watch::Receiver<usize> {
        watch::channel(0).1
    }

    /// Whether the prefetch count may follow the durations of its tasks, because nobody has set a multiplier.
    fn prefetches_by_time(&self) -> bool {
        false
    }

    /// When Celery's pool of this kind would keep its consumer from talking to the broker.
    fn blocking(&self) -> Blocking {
        Blocking::Never
    }

    /// The shortest time limit that it enforces for a request. By default, it enforces both the soft and the hard one.
    fn time_limit(&self, info: &RequestInfo) -> Option<Duration> {
        info.policy.first_limit(/* has_soft */ true, /* has_hard */ true)
    }

    /// The number of requests that wait or run.
    fn load(&self) -> usize;

    /// Returns every request that has not started to its queue.
    fn discard_waiting(&self);

    /// Removes the requests that have not started, oldest first. Those that it does not return go back to their queues.
    fn take_waiting(&self) -> Vec<Box<Request>> {
        self.discard_waiting();
        Vec::new()
    }

    /// Waits until no request waits or runs.
    async fn idle(&self);

    /// Marks every request that has started as active. Only an executor that notices starts with a delay needs
    /// this. Remote control calls it before each command, because it treats running and waiting tasks differently.
    fn poll_started(&self) {}

    /// Terminates a running request as by this signal. One that waits is revoked before it starts.
    fn terminate(&self, info: &RequestInfo, signal: i32);

    /// Cancels the running tasks that are acknowledged late: their messages are delivered again.
    fn cancel_late(&self);

    /// Cancels all running tasks for good. Unsettled deliveries go back to their queues. Code on its own
    /// thread cannot be stopped; its outcome is ignored.
    async fn cancel(&self);

    /// Restarts the processes of the pool, if it has any (`pool_restart`).
    fn restart(&self);

    fn stats(&self) -> PoolStats;
}

/// When a pool blocks Celery's consumer (`celery/concurrency`, `on_apply`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Blocking {
    /// The pool queues the tasks that find no slot.
    Never,
    /// At the first task that finds no slot.
    WhenFull,
    /// While a task runs.
    WhileRunning,
}

/// What `inspect stats` shows of a pool besides its concurrency and its time limits.
#[derive(Debug, Clone, PartialEq)]
pub struct PoolStats {
    pub implementation: &'static str,
    pub processes: Vec<u32>,
    /// The number of threads for tasks, if tasks run in threads.
    pub threads: Option<usize>,
    /// The number of tasks after which a process is replaced.
    pub max_tasks_per_child: Option<u64>,
    /// The number of requests per process, in Celery's format; empty if that is not counted.
    pub writes: Map,
}

impl PoolStats {
    /// Converts it to Celery's format (`celery/concurrency/prefork.py`, `_get_info`).
    pub(crate) fn into_map(self, concurrency: usize, timeouts: Value) -> Map {
        let max_tasks = self.max_tasks_per_child.map_or_else(|| "N/A".into(), Value::from);
        let mut map = Map::from_iter([
            ("implementation", Value::from(self.implementation)),
            ("max-concurrency", (concurrency as u64).into()),
            ("processes", Value::List(self.processes.into_iter().map(Value::from).collect())),
            ("max-tasks-per-child", max_tasks),
            ("put-guarded-by-semaphore", false.into()),
            ("timeouts", timeouts),
            ("writes", if self.writes.is_empty() { "N/A".into() } else { self.writes.into() }),
        ]);
        if let Some(threads) = self.threads {
            map.insert("threads", threads as u64);
        }
        map
    }
}

/// What the worker provides to an executor.
pub struct ExecutorContext {
    /// The settings of the worker, including `hostname` and `concurrency`.
    pub settings: Settings,
    /// The settings of its app.
    pub app: Arc<AppSettings>,
    /// Saves the messages of failed tasks in the broker, for `celeriac failed`.
    pub(crate) keeper: Option<Arc<Keeper>>,
    pub events: Arc<Dispatcher>,
    pub revokes: Arc<Revokes>,
    pub counters: Arc<Counters>,
    pub producer: Arc<Producer>,
    /// Says whether the worker shuts down.
    pub shutdown: ShutdownHandle,
    /// Repeats the writes to the broker and the result store until they succeed.
    pub outbox: Arc<Outbox>,
    /// Keeps the messages that are rejected without a run.
    pub unrun: Arc<Unrun>,
}

/// An executor, and the backend that belongs to it.
pub struct HostedExecutor {
    pub executor: Arc<dyn Executor>,
    /// Stores the state of tasks that never run.
    pub backend: Arc<dyn Backend>,
}

/// Creates an executor on the worker's runtime when the worker starts.
pub(crate) type ExecutorFactory = Box<dyn FnOnce(ExecutorContext) -> HostedExecutor + Send>;

impl ExecutorContext {
    /// Saves the message of a task that has failed for good, if `celeriac_keep_failed` is set. Call it before a late
    /// acknowledgement, so that the broker always has the message. Returns false if a shutdown has cancelled the
    /// saving. The caller must then not settle the message.
    pub async fn keep_failed(&self, info: &Arc<RequestInfo>, exception: &str, traceback: &str) -> bool {
        let (keeper, outbox, kept) = (self.keeper.clone(), self.outbox.clone(), info.clone());
        let [worker, exception, traceback] =
            [&self.settings.hostname, exception, traceback].map(str::to_owned);
        // An estimate of the memory that the waiting write holds, copies included.
        let size = 3 * (info.body.data.len() + traceback.len());
        let keep = async move {
            if let Some(keeper) = keeper.filter(|keeper| keeper.keeps_failed) {
                let failed = Failed::of(&kept, &worker, &exception, &traceback);
                keeper.keep_with_retries(&outbox, kept.message(), failed).await;
            }
        };
        // An unsettled task waits for the write in its slot. After a settlement, the write may go on in the background.
        if !info.is_settled() {
            return self.outbox.in_slot(keep).await.is_some();
        }
        self.outbox.finish(size, keep).await;
        true
    }
}
