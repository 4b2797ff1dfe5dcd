//! Passes requests on to the executor, at the rate limits of their tasks.

use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use super::gate::Gate;
use super::rate_limiter::RateLimiter;
use crate::base::lock::lock;
use crate::execute::Executor;
use crate::request::{Request, TaskEntries};

/// Requests that wait for the rate limits of their tasks. It outlives connections, so that a reconnect
/// releases no task early.
pub(super) type LimitedRequests = Arc<Mutex<RateLimiter<Box<Request>>>>;

/// Passes requests on to the executor, at the rate limits of their tasks.
pub(super) struct Submitter {
    pub(super) executor: Arc<dyn Executor>,
    pub(super) gate: Option<Gate>,
    pub(super) tasks: Arc<TaskEntries>,
    pub(super) limited: LimitedRequests,
    /// `worker_disable_rate_limits`.
    pub(super) disable_rate_limits: bool,
}

impl Submitter {
    /// Submits a request now or when its rate limit allows it.
    pub(super) fn submit(&self, request: Box<Request>) {
        let task = &request.info.task;
        let rate = if self.disable_rate_limits { None } else { task.rate() };
        match rate {
            Some(rate) => lock(&self.limited).push(&task.name.clone(), &rate, request, Instant::now()),
            None => self.pass(request),
        }
    }

    fn pass(&self, request: Box<Request>) {
        let admitted = match &self.gate {
            Some(gate) => gate.admit(request),
            None => Some(request),
        };
        if let Some(request) = admitted {
            self.executor.submit(request);
        }
    }

    /// Submits the requests whose rate limit allows it now. Returns how many still wait.
    pub(super) fn submit_due(&self) -> usize {
        let mut limited = lock(&self.limited);
        while let Some(request) = limited.pop(Instant::now()) {
            self.pass(request);
        }
        limited.len()
    }

    /// When the rate limit of the next request allows it.
    pub(super) fn next_due(&self) -> Option<Instant> {
        lock(&self.limited).next_turn()
    }

    /// Applies the changed rate limit of a task.
    pub(super) fn change_rate(&self, task: &str) {
        match self.tasks.get(task).and_then(|task| task.rate()) {
            Some(rate) => lock(&self.limited).change(task, &rate, Instant::now()),
            None => {
                for request in lock(&self.limited).lift(task) {
                    self.pass(request);
                }
            }
        }
    }

    /// Returns the requests that only wait for a slot to their queues.
    pub(super) fn discard_ready(&self) {
        self.gate.iter().for_each(Gate::clear_line);
        self.executor.discard_waiting();
    }

    /// Returns all requests that have not started to their queues.
    pub(super) fn discard_waiting(&self) {
        lock(&self.limited).clear();
        self.gate.iter().for_each(Gate::clear);
        self.executor.discard_waiting();
    }
}
