//! Runs requests by Celery's own strategy, request and pool classes in the main process, for an app that replaces one of
//! them (`python/celeriac/pools/celery_pool.py`).
//!
//! ```text
//! worker ─ request ─▶ waits here for a slot ─ ("task", token, ...) ─▶ the task's strategy ─▶ the app's pool
//!                                                                         │
//!            settles the message ◀─ task_started, task_ack, task_reject, task_finished
//! ```
//!
//! A *token* is the number of a request in this pool. A request that waits here can be revoked or returned to its queue
//! as usual. Once Python has a request, it stays until Python has settled it, or the worker ends. A task with a
//! strategy of its own takes no slot until it starts, because the strategy may collect many messages first.

mod calls;
mod executor;
mod slots;

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use celeriac_broker::lock::lock;
use celeriac_worker::{ExecutorContext, HostedExecutor, Stage};
use tokio::sync::watch;

use crate::host::{Child, MainProcess, PoolView};
use crate::pool::{AppBackend, HoldsRequests, MainSettler, Requests, Token};
use crate::report::Report;

pub struct CeleryPool {
    main: Arc<MainProcess>,
    parts: Arc<ExecutorContext>,
    /// Has the main process store the outcomes of tasks that were revoked, invalid or otherwise unfinished.
    settler: Arc<MainSettler>,
    state: Mutex<State>,
    /// How many requests wait for a slot or have one.
    load: watch::Sender<usize>,
    /// How many tasks have left their slots, but are not settled yet because their results or messages are still
    /// written.
    settling: watch::Sender<usize>,
}

struct State {
    requests: Requests,
    waiting: VecDeque<Token>,
    /// The requests that occupy a slot.
    slots: HashSet<Token>,
    /// Requests whose messages are back in their queues. Their failures are not final.
    requeued: HashSet<Token>,
    /// Requests whose acknowledgement waits for their end.
    postponed: HashSet<Token>,
    own_strategies: HashSet<String>,
    concurrency: usize,
    is_closed: bool,
}

impl CeleryPool {
    /// Starts to answer the calls of the main process, on the current runtime.
    pub fn start(main: Arc<MainProcess>, report: &Report, parts: ExecutorContext) -> HostedExecutor {
        let parts = Arc::new(parts);
        let settler = Arc::new(MainSettler::new(None, parts.clone(), main.clone()));
        let state = State {
            requests: Requests::new(parts.clone()),
            waiting: VecDeque::new(),
            slots: HashSet::new(),
            requeued: HashSet::new(),
            postponed: HashSet::new(),
            own_strategies: report.main.own_strategies.clone(),
            concurrency: if main.pool_name() == "solo" { 1 } else { parts.settings.concurrency },
            is_closed: false,
        };
        let pool = Arc::new(CeleryPool {
            main: main.clone(),
            parts: parts.clone(),
            settler: settler.clone(),
            state: Mutex::new(state),
            load: watch::Sender::new(0),
            settling: watch::Sender::new(0),
        });
        pool.answer_calls();
        main.set_pool(Arc::downgrade(&pool));
        tokio::spawn(close_with_main_process(main.clone(), Arc::downgrade(&pool)));
        // Since Celery 5.7, a revoke does not store `REVOKED` for a task that is running.
        let spares_running = report.is_celery_5_7();
        let backend = AppBackend { parts, requests: pool.clone(), settler, main, spares_running };
        HostedExecutor { executor: pool, backend: Arc::new(backend) }
    }

    /// Returns every message that is not settled to its queue.
    fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.waiting.clear();
        state.slots.clear();
        drop(state.requests.remove_all());
        self.load.send_replace(0);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// Closes the pool when the main process has ended. Its running tasks are abandoned: another worker treats them as
/// lost.
async fn close_with_main_process(main: Arc<MainProcess>, pool: Weak<CeleryPool>) {
    main.ended().await;
    if let Some(pool) = pool.upgrade() {
        let state = pool.lock();
        let held = state.slots.iter().filter_map(|token| state.requests.info(*token));
        held.filter(|info| info.progress.stage() == Stage::Active).for_each(|info| info.progress.abandon());
        drop(state);
        pool.close();
    }
}

impl HoldsRequests for CeleryPool {
    fn with_requests<T>(&self, read: impl FnOnce(&Requests) -> T) -> T {
        read(&self.lock().requests)
    }
}

impl PoolView for Weak<CeleryPool> {
    fn children(&self) -> Vec<(String, Arc<Child>)> {
        Vec::new()
    }

    fn pids(&self) -> Vec<u32> {
        self.upgrade().map(|pool| pool.main.pid()).into_iter().collect()
    }

    fn occupies_main_process(&self) -> bool {
        self.upgrade().is_some_and(|pool| pool.lock().requests.has_any())
    }
}
