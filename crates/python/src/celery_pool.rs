//! Runs requests by Celery's own strategy, request and pool classes in the main process, for an app that replaces one of
//! them (`python/celeriac/pools/celery_pool.py`).
//!
//! ```text
//! worker ─ request ─▶ waits here for a slot ─ ("task", token, ...) ─▶ the task's strategy ─▶ the app's pool
//!                                                                         │
//!            settles the message ◀─ task_started, task_ack, task_reject, task_finished
//! ```
//!
//! A request that waits here can be revoked and returned as usual. One that Python has got stays until Python has settled
//! it, or the worker ends. A task with a strategy of its own takes no slot until it starts: the strategy may collect many.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use async_trait::async_trait;
use celeriac_protocol::{Map, Value};
use celeriac_worker::{
    Blocking, Executor, ExecutorContext, HostedExecutor, PoolStats, Request, RequestInfo, Revocation, Stage,
    TaskState, wall,
};
use chrono::Utc;
use tokio::sync::watch;

use crate::host::{Child, MainProcess, PoolView};
use crate::pool::{
    AppBackend, HoldsRequests, MainSettler, Requests, Token, Unfinished, blocking, enforced_limits,
};
use crate::report::Report;
use crate::task_call::TaskCall;

/// The executor for the app's own classes.
pub struct CeleryPool {
    main: Arc<MainProcess>,
    parts: Arc<ExecutorContext>,
    settler: Arc<MainSettler>,
    state: Mutex<State>,
    /// How many requests wait for a slot or have one.
    load: watch::Sender<usize>,
    /// How many tasks have left their slots, and are still on their way to the broker or the store.
    settling: watch::Sender<usize>,
}

struct State {
    requests: Requests,
    waiting: VecDeque<Token>,
    slots: HashSet<Token>,
    /// Requests whose messages are back in their queues. Their failures are not final.
    requeued: HashSet<Token>,
    /// Requests whose acknowledgement waits for their end.
    postponed: HashSet<Token>,
    /// The tasks that have a strategy of their own.
    own_strategies: HashSet<String>,
    concurrency: usize,
    is_closed: bool,
}

/// What one of Python's calls does with a request.
type Change = fn(&CeleryPool, &mut State, Token, &Map);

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
        let calls: [(_, Change); 5] = [
            ("task_started", Self::started),
            ("task_ack", Self::acknowledged),
            ("task_reject", Self::rejected),
            ("task_stopped", Self::stopped),
            ("task_finished", Self::finished),
        ];
        for (name, change) in calls {
            let pool = Arc::downgrade(&pool);
            main.on_call(name, move |arguments| {
                pool.upgrade().ok_or("the worker has ended")?.call(change, arguments)
            });
        }
        let weak = Arc::downgrade(&pool);
        main.on_call("own_strategy", move |arguments| {
            let task = arguments.get("task").and_then(Value::to_name);
            weak.upgrade().ok_or("the worker has ended")?.lock().own_strategies.extend(task);
            Ok(Value::Null)
        });
        main.set_pool(Arc::downgrade(&pool));
        tokio::spawn(close_with_main_process(main.clone(), Arc::downgrade(&pool)));
        let spares_running = report.is_celery_5_7();
        let backend = AppBackend { parts, requests: pool.clone(), settler, main, spares_running };
        HostedExecutor { executor: pool, backend: Arc::new(backend) }
    }

    fn call(&self, change: Change, arguments: &Map) -> Result<Value, String> {
        let token = arguments.get("token").and_then(Value::as_i64).and_then(|token| token.try_into().ok());
        let mut state = self.lock();
        change(self, &mut state, token.ok_or("the token is missing")?, arguments);
        self.fill_slots(&mut state);
        Ok(Value::Null)
    }

    fn started(&self, state: &mut State, token: Token, arguments: &Map) {
        let Some(info) = state.requests.info(token) else { return };
        let pid = arguments.get("pid").and_then(Value::as_i64).and_then(|pid| pid.try_into().ok());
        info.progress.start(wall::now(), pid.unwrap_or(self.main.pid()));
        info.task.count_run();
        info.count(TaskState::Started, &self.parts.counters);
        state.slots.insert(token);
    }

    fn acknowledged(&self, state: &mut State, token: Token, _: &Map) {
        let info = state.requests.info(token);
        if info.is_some_and(|info| info.policy.is_ack_postponed && info.progress.stage() == Stage::Active) {
            state.postponed.insert(token);
        } else {
            state.settle(token, Request::ack_now);
        }
    }

    fn rejected(&self, state: &mut State, token: Token, arguments: &Map) {
        let requeue = arguments.get("requeue").is_some_and(Value::is_true);
        state.settle(token, |request| _ = request.refuse(requeue));
        if requeue && state.requests.get(token).is_some() {
            state.requeued.insert(token);
        }
    }

    fn finished(&self, state: &mut State, token: Token, arguments: &Map) {
        state.slots.remove(&token);
        if state.postponed.remove(&token) {
            state.settle(token, Request::ack_now);
        }
        let is_final = !state.requeued.remove(&token);
        let Some(held) = state.requests.remove(token) else { return };
        if held.request.info.progress.stage() != Stage::Active {
            return; // it goes back to its queue
        }
        let outcome = match arguments.get("outcome").and_then(Value::as_str) {
            Some("succeeded") => TaskState::Succeeded,
            Some("retried") => TaskState::Retried,
            Some("rejected") => TaskState::Rejected,
            Some("revoked") => TaskState::Revoked,
            _ => TaskState::Failed,
        };
        // Celery rejects a task whose retry it cannot send.
        if matches!(outcome, TaskState::Rejected) {
            held.request.info.progress.doubt();
        }
        held.request.info.count(outcome, &self.parts.counters);
        if matches!(outcome, TaskState::Failed) && is_final && self.parts.producer.keeps_failed() {
            let exception = arguments.get("exception").and_then(Value::as_str).unwrap_or_default().to_owned();
            let (parts, info) = (self.parts.clone(), held.request.info.clone());
            self.before_idle(async move { parts.keep_failed(&info, &exception, "").await });
        }
    }

    /// A resumable task has stopped at a checkpoint.
    fn stopped(&self, state: &mut State, token: Token, arguments: &Map) {
        state.slots.remove(&token);
        state.postponed.remove(&token);
        let (Some(held), settler) = (state.requests.remove(token), self.settler.clone()) else { return };
        if arguments.get("stop").and_then(Value::as_str) == Some("handover") {
            return self.before_idle(settler.hand_over_soon(held));
        }
        Revocation::Id.tell(&held.request.info, &self.parts.counters);
        self.before_idle(async move { settler.settle(held, Unfinished::Revoked(Revocation::Id)).await });
    }

    fn before_idle(&self, work: impl Future + Send + 'static) {
        let settling = self.settling.clone();
        settling.send_modify(|count| *count += 1);
        tokio::spawn(async move {
            work.await;
            settling.send_modify(|count| *count -= 1);
        });
    }

    fn fill_slots(&self, state: &mut State) {
        while state.slots.len() < state.concurrency
            && let Some(token) = state.waiting.pop_front()
        {
            if self.pass_to_python(state, token) {
                state.slots.insert(token);
            }
        }
        self.load.send_replace(state.waiting.len() + state.slots.len());
    }

    /// Sends a request to its strategy. Returns false if it is not to run any more.
    fn pass_to_python(&self, state: &mut State, token: Token) -> bool {
        let Some(info) = state.requests.info(token) else { return false };
        let is_void = state.requests.get(token).is_some_and(|held| !held.request.may_start());
        let revocation = self.parts.revokes.check(&info, Utc::now());
        let settings = &self.parts.settings;
        let call = TaskCall::new(&info, &settings.hostname, &settings.accept);
        if let (false, None, Ok(call)) = (is_void, &revocation, &call)
            && self.main.task(token, &call.as_call()).is_ok()
        {
            // Celery's pool does not say what a task has sent. Redis confirms each message, or the task gets an error.
            if self.parts.producer.publisher().transport().name() != "redis" {
                info.progress.doubt();
            }
            return true;
        }
        let Some(held) = state.requests.remove(token).filter(|_| !is_void) else { return false };
        if let Some(revocation) = revocation {
            revocation.tell(&info, &self.parts.counters);
            self.settler.settle_soon(held, Unfinished::Revoked(revocation));
        } else if let Err(error) = call {
            self.settler.refuse(held, &error);
        }
        false
    }

    /// Has the pool do something. Nobody waits for it: a pool like `solo` blocks the main process.
    fn tell<const N: usize>(&self, method: &'static str, arguments: [(&'static str, Value); N]) {
        let answer = self.main.pool(method, &Map::from_iter(arguments));
        tokio::spawn(async move {
            if let Err(error) = answer.await {
                tracing::error!("The pool cannot {method}: {error}");
            }
        });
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
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// A request that is settled before it has started never runs, or runs as a part of a strategy's own call.
    fn settle(&mut self, token: Token, settle: impl FnOnce(&mut Request)) {
        let Some(held) = self.requests.get_mut(token) else { return };
        settle(&mut held.request);
        if held.request.info.progress.stage() != Stage::Active {
            self.requests.remove(token);
            self.slots.remove(&token);
        }
    }
}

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

#[async_trait]
impl Executor for CeleryPool {
    fn concurrency(&self) -> usize {
        self.lock().concurrency
    }

    fn resize(&self, concurrency: usize) {
        let mut state = self.lock();
        let change = concurrency as i64 - std::mem::replace(&mut state.concurrency, concurrency) as i64;
        if change != 0 {
            self.tell("resize", [("change", change.into())]);
        }
        self.fill_slots(&mut state);
    }

    fn submit(&self, request: Box<Request>) {
        let mut state = self.lock();
        if state.is_closed {
            return;
        }
        let has_own_strategy = state.own_strategies.contains(&request.info.task.name);
        let held = state.requests.hold(request);
        let (token, _) = state.requests.insert(held);
        if has_own_strategy {
            self.pass_to_python(&mut state, token);
        } else {
            state.waiting.push_back(token);
        }
        self.load.send_replace(state.waiting.len() + state.slots.len());
    }

    fn wake(&self) -> bool {
        self.fill_slots(&mut self.lock());
        false
    }

    /// A strategy of the app may have to collect many messages.
    fn blocking(&self) -> Blocking {
        if self.lock().own_strategies.is_empty() { blocking(self.main.pool_name()) } else { Blocking::Never }
    }

    /// Celery's requests keep the limits with which their strategy has started.
    fn time_limit(&self, info: &RequestInfo) -> Option<std::time::Duration> {
        let (has_soft, has_hard) = enforced_limits(self.main.pool_name());
        let policies = [&info.policy, &info.declared_policy(&self.parts.settings)];
        policies.iter().filter_map(|policy| policy.first_limit(has_soft, has_hard)).min()
    }

    fn load(&self) -> usize {
        *self.load.borrow()
    }

    fn discard_waiting(&self) {
        self.take_waiting();
    }

    fn take_waiting(&self) -> Vec<Box<Request>> {
        let mut state = self.lock();
        let tokens = std::mem::take(&mut state.waiting);
        self.fill_slots(&mut state);
        tokens.into_iter().filter_map(|token| Some(state.requests.remove(token)?.request)).collect()
    }

    async fn idle(&self) {
        let _ = self.load.subscribe().wait_for(|load| *load == 0).await; // `self` is the sender
        let mut settling = self.settling.subscribe();
        let _ = settling.wait_for(|count| *count == 0).await;
    }

    fn terminate(&self, info: &RequestInfo, signal: i32) {
        if let Some(token) = self.lock().requests.token_of(info) {
            self.tell("terminate", [("token", token.into()), ("signal", signal.into())]);
        }
    }

    fn cancel_late(&self) {
        self.tell("cancel_late", []);
    }

    async fn cancel(&self) {
        self.discard_waiting();
        let arguments = Map::from_iter([("cold", Value::from(self.load() > 0))]);
        if let Err(error @ crate::host::HostError::Refused(_)) = self.main.pool("stop", &arguments).await {
            tracing::error!("The pool cannot stop: {error}");
        }
        self.close();
    }

    /// The main process restarts the pool by itself, after it has reloaded the modules.
    fn restart(&self) {}

    /// The main process adds what the pool itself shows.
    fn stats(&self) -> PoolStats {
        PoolStats {
            implementation: "celery.concurrency.base:BasePool",
            processes: vec![self.main.pid()],
            threads: None,
            max_tasks_per_child: None,
            writes: Map::new(),
        }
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
