//! The pool: runs the worker's requests in Python children, which it watches and replaces.
//!
//! ```text
//! worker ─ requests ─▶ Pool ──▶ Driver ─ jobs ─▶ children (`python/celeriac/child.py`)
//!                                │  ▲                │
//!                    decisions of│  └─ ChildTracker ◀┘ answers
//!                   the Scheduler│
//!                                ├──▶ Interrupts: time limits, revokes
//!                                └──▶ MainSettler: results that no child could store
//! ```
//!
//! A *job* is a request as a child sees it, and its *token* is its number in this pool. `driver.turn()` carries out
//! what the scheduler decides after a change of the state.
//!
//! | file | purpose |
//! |---|---|
//! | `interrupt` | everything that interrupts a running task, with sequence diagrams |
//! | `announced` | holds requests until the receivers of `task_received` have run |
//! | `scheduler` | decides which child runs which job, without I/O |
//! | `driver` | carries out these decisions; waits for timers, children and the main process |
//! | `job_sender` | sends jobs, after a last check for revokes |
//! | `child_tracker` | follows what the children start, answer and lose |
//! | `state` | what all of these share: the scheduler, `requests` and `processes` |
//! | `unconfirmed` | holds tasks whose results are on their way to the store; `look_up` asks for overdue ones |
//! | `settle` | acknowledges, counts and sends events |
//! | `main_settler` | has the main process store what no child could (`unfinished`, `decisions`), and limits `fatal_delivery`s |
//! | `backend` | stores what the worker itself decides about a task |

mod announced;
mod backend;
mod child_tracker;
mod decisions;
mod driver;
mod exit_status;
mod fatal_delivery;
mod interrupt;
mod job;
mod job_sender;
mod kind;
mod look_up;
mod main_settler;
mod processes;
mod requests;
mod scheduler;
mod settle;
mod state;
mod unconfirmed;
mod unfinished;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use celeriac_worker::{Blocking, Executor, ExecutorContext, HostedExecutor, PoolStats, Request, RequestInfo};
use tokio::sync::{Notify, watch};

pub(crate) use self::backend::{AppBackend, HoldsRequests};
use self::child_tracker::ChildTracker;
use self::driver::Driver;
use self::interrupt::Interrupts;
use self::interrupt::cancel::Cancellation;
pub(crate) use self::job::Token;
use self::job_sender::JobSender;
pub use self::kind::Kind;
pub(crate) use self::main_settler::MainSettler;
pub(crate) use self::requests::Requests;
use self::scheduler::Scheduler;
use self::state::SharedState;
pub(crate) use self::unfinished::Unfinished;
use crate::host::{Child, Events, MainProcess, PoolView};
use crate::report::FloatLimits;

/// Settings of a pool, besides those of the worker.
#[derive(Debug, Clone)]
pub struct PoolSettings {
    /// What the tasks run in.
    pub kind: Kind,
    /// `worker_proc_alive_timeout`: how long a child may take to start.
    pub proc_alive_timeout: Duration,
    /// `worker_max_tasks_per_child`, for `inspect stats`. The children count by themselves.
    pub max_tasks_per_child: Option<u64>,
    /// Whether the prefetch count follows the durations of tasks, because the app does not set `worker_prefetch_multiplier`.
    pub prefetches_by_time: bool,
    /// Whether the messenger may decode JSON for the children, because the app has not replaced kombu's decoder.
    pub reads_json: bool,
    /// Which time limits are floats in the app, so that logs and errors print `1.0` or `1` as Celery does.
    pub floats: FloatLimits,
    /// Whether a revoke stores nothing about a running task, as in Celery 5.7.
    pub spares_running: bool,
}

/// Runs requests in children, one at a time in each, or in the main process.
///
/// A task that is acknowledged early is acknowledged when its child begins it. Until then it can be revoked, and it
/// comes again if the worker dies.
pub struct Pool {
    kind: Kind,
    max_tasks_per_child: Option<u64>,
    prefetches_by_time: bool,
    state: Arc<SharedState>,
    driver: Arc<Driver>,
    interrupts: Arc<Interrupts>,
    cancellation: Arc<Cancellation>,
    /// How many requests are not settled.
    load: watch::Receiver<usize>,
}

impl Pool {
    /// Starts the children of a main process, on the current runtime.
    pub fn start(
        main: Arc<MainProcess>,
        events: Events,
        settings: PoolSettings,
        parts: ExecutorContext,
    ) -> HostedExecutor {
        let (kind, parts) = (settings.kind, Arc::new(parts));
        let (concurrency, timeout) = (parts.settings.concurrency, settings.proc_alive_timeout);
        let mut scheduler = Scheduler::new(kind, concurrency, timeout, Instant::now());
        // Standard delivery behaves like Celery's pool: a child gets no job ahead of the one that it runs.
        if !parts.app.policy.is_adaptive {
            scheduler.sends_ahead = false;
            // It also ignores the time limits that Celery's pool ignores, since the app's tasks may exceed them.
            let (has_soft, has_hard) = enforced_limits(main.pool_name());
            scheduler.has_soft_limits &= has_soft;
            scheduler.has_hard_limits &= has_hard;
        }
        let state = Arc::new(SharedState::new(scheduler, parts.clone()));
        let settler = Arc::new(MainSettler::new(Some(kind), parts.clone(), main.clone()));
        let pool = Arc::downgrade(&state);
        main.writer().serve_commits(Box::new(move |token| pool.upgrade()?.lock().committer(token)));
        let is_green = ["gevent", "eventlet"].contains(&main.pool_name());
        let interrupts = Arc::new(Interrupts {
            kind,
            is_green,
            floats: settings.floats,
            parts: parts.clone(),
            settler: settler.clone(),
        });
        let cancellation = Arc::new(Cancellation { kind, settler: settler.clone() });
        let driver = Arc::new(Driver {
            kind,
            state: state.clone(),
            main: main.clone(),
            sender: JobSender {
                parts: parts.clone(),
                settler: settler.clone(),
                decodes_json: settings.reads_json,
            },
            tracker: ChildTracker {
                kind,
                parts: parts.clone(),
                settler: settler.clone(),
                interrupts: interrupts.clone(),
                cancellation: cancellation.clone(),
            },
            interrupts: interrupts.clone(),
            earlier: Notify::new(),
        });
        main.set_pool(View(kind, Arc::downgrade(&state)));
        driver.start(events);
        let load = state.lock().requests.load();
        let max_tasks_per_child = settings.max_tasks_per_child;
        let spares_running = settings.spares_running;
        HostedExecutor {
            backend: Arc::new(AppBackend { parts, requests: state.clone(), settler, main, spares_running }),
            executor: Arc::new(Pool {
                kind,
                max_tasks_per_child,
                prefetches_by_time: settings.prefetches_by_time,
                state,
                driver,
                interrupts,
                cancellation,
                load,
            }),
        }
    }
}

#[async_trait]
impl Executor for Pool {
    fn concurrency(&self) -> usize {
        self.state.lock().scheduler.children.limit()
    }

    fn resize(&self, concurrency: usize) {
        self.state.lock().scheduler.children.resize(concurrency);
        self.driver.turn();
    }

    fn submit(&self, request: Box<Request>) {
        let mut state = self.state.lock();
        let held = state.requests.hold(request);
        if self.driver.main.has_task_receivers().load(Ordering::Relaxed) {
            // It waits until the receivers of `task_received` have run.
            state.announced.push(held);
        } else {
            state.submit(held);
        }
    }

    /// Starts the submitted requests. The result `false` says that no second call is needed.
    fn wake(&self) -> bool {
        self.driver.wait_for_receivers();
        self.driver.turn();
        false
    }

    fn prefetches_by_time(&self) -> bool {
        self.prefetches_by_time
    }

    fn blocking(&self) -> Blocking {
        blocking(self.driver.main.pool_name())
    }

    fn time_limit(&self, info: &RequestInfo) -> Option<Duration> {
        let scheduler = &self.state.lock().scheduler;
        info.policy.first_limit(scheduler.has_soft_limits, scheduler.has_hard_limits)
    }

    fn load(&self) -> usize {
        *self.load.borrow()
    }

    fn discard_waiting(&self) {
        self.state.lock().discard_waiting();
    }

    fn take_waiting(&self) -> Vec<Box<Request>> {
        self.state.lock().take_waiting().into_iter().map(|held| held.request).collect()
    }

    async fn idle(&self) {
        let _ = self.load.clone().wait_for(|load| *load == 0).await; // the state holds a sender
    }

    fn poll_started(&self) {
        self.state.lock().poll_started();
    }

    fn terminate(&self, info: &RequestInfo, signal: i32) {
        self.interrupts.revoke(&mut self.state.lock(), info, signal);
        self.driver.turn();
    }

    fn cancel_late(&self) {
        self.cancellation.cancel_late(&mut self.state.lock());
        self.driver.turn();
    }

    async fn cancel(&self) {
        self.cancellation.cancel_all(&self.state, || self.driver.turn()).await;
    }

    fn restart(&self) {
        if !self.kind.runs_in_main_process() {
            self.driver.restart();
        }
    }

    fn stats(&self) -> PoolStats {
        let state = self.state.lock();
        PoolStats {
            implementation: self.kind.implementation(self.driver.main.pool_name()),
            threads: (self.kind == Kind::Threads).then(|| state.processes.threads()),
            processes: state.processes.pids(),
            max_tasks_per_child: self.max_tasks_per_child,
            writes: state.processes.write_stats(),
        }
    }
}

/// The pool as the main process's handle sees it. It does not keep the pool alive.
struct View(Kind, Weak<SharedState>);

impl PoolView for View {
    fn children(&self) -> Vec<(String, Arc<Child>)> {
        self.1.upgrade().map(|state| state.lock().children(self.0)).unwrap_or_default()
    }

    fn occupies_main_process(&self) -> bool {
        self.0.runs_in_main_process() && self.1.upgrade().is_some_and(|state| state.lock().requests.has_any())
    }
}

/// Whether Celery's pool of this name enforces soft and hard time limits (`celery/concurrency`).
pub(crate) fn enforced_limits(pool_name: &str) -> (bool, bool) {
    match pool_name {
        "solo" | "threads" | "eventlet" => (false, false),
        "gevent" => (false, true),
        _ => (true, true),
    }
}

/// When Celery's pool of this name keeps its consumer from talking to the broker.
pub(crate) fn blocking(pool_name: &str) -> Blocking {
    match pool_name {
        "solo" => Blocking::WhileRunning,
        "gevent" | "eventlet" => Blocking::WhenFull,
        _ => Blocking::Never,
    }
}
