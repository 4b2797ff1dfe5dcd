//! Passes requests on to the executor, at the rate limits of their tasks.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::gate::Gate;
use super::rate_limiter::RateLimiter;
use crate::base::lock::lock;
use crate::execute::Executor;
use crate::request::{Request, TaskEntries, TaskEntry};

/// So long before its rate limit allows it, a task is taken from the store of limits.
const AHEAD: Duration = Duration::from_millis(10);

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
    pub(super) turn: Mutex<Turn>,
}

/// Whether the queues or the store of limits get the next slot.
#[derive(Default)]
pub(super) enum Turn {
    /// The store has had its turn.
    #[default]
    Queues,
    /// A request of the queues has passed since.
    Open,
    /// These requests of the queues wait meanwhile.
    #[expect(clippy::vec_box, reason = "executors take boxes")]
    Store(Vec<Box<Request>>),
}

impl Submitter {
    /// Submits a request of a queue, when it is their turn.
    pub(super) fn submit(&self, request: Box<Request>) {
        match &mut *lock(&self.turn) {
            Turn::Store(held) => return held.push(request),
            turn => *turn = Turn::Open,
        }
        self.submit_admitted(request);
    }

    /// Holds further requests back, if it is the store's turn.
    pub(super) fn hold(&self) {
        if let turn @ Turn::Open = &mut *lock(&self.turn) {
            *turn = Turn::Store(Vec::new());
        }
    }

    /// Submits the requests that were held back.
    pub(super) fn release(&self) {
        self.take_held().for_each(|request| self.submit(request));
    }

    /// The store has had its turn.
    pub(super) fn end_turn(&self) {
        let held = self.take_held();
        *lock(&self.turn) = Turn::Queues;
        held.for_each(|request| self.submit(request));
    }

    /// Whether no request of the queues has come since the store's turn.
    pub(super) fn owes_queues(&self) -> bool {
        matches!(*lock(&self.turn), Turn::Queues)
    }

    fn take_held(&self) -> impl Iterator<Item = Box<Request>> + use<> {
        let mut turn = lock(&self.turn);
        let Turn::Store(held) = &mut *turn else { return Vec::new().into_iter() };
        let held = std::mem::take(held);
        *turn = Turn::Open;
        held.into_iter()
    }

    /// How many of so many slots no request has or waits for.
    pub(super) fn free_slots(&self, slots: usize) -> usize {
        let taken = self.executor.load() + self.gate.as_ref().map_or(0, Gate::in_line);
        slots.saturating_sub(taken + lock(&self.limited).due_by(Instant::now() + AHEAD))
    }

    /// How many calls the rate limit of a task lets start now. If that is none, also when it will be one.
    pub(super) fn allowance(&self, task: &TaskEntry) -> (usize, Option<Instant>) {
        let Some(rate) = task.rate().filter(|_| !self.disable_rate_limits) else {
            return (u16::MAX.into(), None);
        };
        let (next, interval) = lock(&self.limited).next_free(&task.name, &rate, Instant::now());
        match (Instant::now() + AHEAD).checked_duration_since(next) {
            Some(time) => (1 + usize::from(time.div_duration_f64(interval) as u16), None),
            None => (0, next.checked_sub(AHEAD)),
        }
    }

    /// Submits a request now or when its rate limit allows it.
    pub(super) fn submit_admitted(&self, request: Box<Request>) {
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
        drop(self.take_held());
    }

    /// Returns all requests that have not started to their queues.
    pub(super) fn discard_waiting(&self) {
        lock(&self.limited).clear();
        self.gate.iter().for_each(Gate::clear);
        self.executor.discard_waiting();
        drop(self.take_held());
    }
}
