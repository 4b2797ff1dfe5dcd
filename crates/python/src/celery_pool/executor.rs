//! Implements the worker's `Executor` for the pool in which Celery's own classes run the tasks in Python.
//!
//! A *strategy* is Celery's handler of a task's messages (`Task.Strategy`). A task's own strategy gets each request at
//! once, without a slot. A *token* is the number of a request.

use async_trait::async_trait;
use celeriac_protocol::{Map, Value};
use celeriac_worker::{Blocking, Executor, PoolStats, Request, RequestInfo};

use super::CeleryPool;
use crate::pool::{blocking, enforced_limits};

#[async_trait]
impl Executor for CeleryPool {
    fn concurrency(&self) -> usize {
        self.lock().concurrency
    }

    fn resize(&self, concurrency: usize) {
        let mut state = self.lock();
        let change = concurrency as i64 - state.concurrency as i64;
        state.concurrency = concurrency;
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

    /// Starts waiting requests. The result `false` says that no second call is needed.
    fn wake(&self) -> bool {
        self.fill_slots(&mut self.lock());
        false
    }

    /// When a busy pool stops the worker from receiving, as it would stop Celery's consumer. Never if the app has its
    /// own strategies, because these may have to collect many messages.
    fn blocking(&self) -> Blocking {
        if self.lock().own_strategies.is_empty() { blocking(self.main.pool_name()) } else { Blocking::Never }
    }

    /// The earliest time limit that may hit this request. Celery's strategy keeps the limits with which it has started,
    /// so the declared limits count too, even if remote control has changed them.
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
        let mut settling = self.settling.subscribe(); // tasks that have left their slots, and still write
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

impl CeleryPool {
    /// Calls a method of the pool in Python. The answer is not awaited, because a pool like `solo` blocks the main
    /// process.
    fn tell<const N: usize>(&self, method: &'static str, arguments: [(&'static str, Value); N]) {
        let answer = self.main.pool(method, &Map::from_iter(arguments));
        tokio::spawn(async move {
            if let Err(error) = answer.await {
                tracing::error!("The pool cannot {method}: {error}");
            }
        });
    }
}
