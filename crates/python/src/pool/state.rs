//! What the pool knows, under one lock: most events concern a job in the scheduler, its request and its process at
//! once. A *job* is a request as a child gets it, and a *token* is its number.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use celeriac_broker::lock::lock;
use celeriac_worker::{Committer, ExecutorContext};

use super::announced::Announced;
use super::backend::HoldsRequests;
use super::job::{ChildId, Token};
use super::kind::Kind;
use super::processes::Processes;
use super::requests::{HeldRequest, Requests};
use super::scheduler::Scheduler;
use super::unconfirmed::Unconfirmed;
use crate::host::Child;

/// The state, shared by all parts of the pool. The lock is never held while something is awaited.
pub(super) struct SharedState(Mutex<State>);

pub(super) struct State {
    pub scheduler: Scheduler,
    pub requests: Requests,
    pub processes: Processes,
    /// The worker ends: requests are no longer accepted.
    pub is_closed: bool,
    /// When the pool's event loop, the driver, wakes up by itself.
    pub wakes_at: Option<Instant>,
    /// Requests that wait until the receivers of `task_received` have run.
    pub announced: Announced,
    /// Tasks that have succeeded, but whose results the store has not confirmed yet.
    pub unconfirmed: Unconfirmed,
}

impl SharedState {
    pub(super) fn new(scheduler: Scheduler, parts: Arc<ExecutorContext>) -> Self {
        SharedState(Mutex::new(State {
            scheduler,
            requests: Requests::new(parts),
            processes: Processes::default(),
            is_closed: false,
            wakes_at: None,
            announced: Announced::default(),
            unconfirmed: Unconfirmed::default(),
        }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl HoldsRequests for SharedState {
    fn with_requests<T>(&self, read: impl FnOnce(&Requests) -> T) -> T {
        read(&self.lock().requests)
    }
}

impl State {
    /// The children that can take jobs, with their names.
    pub(super) fn children(&self, kind: Kind) -> Vec<(String, Arc<Child>)> {
        let up = self.processes.iter().filter(|(id, _)| self.scheduler.children.is_up(*id));
        up.map(|(id, child)| (kind.process_name(id), child.clone())).collect()
    }

    /// Adds a request. When the worker ends it is dropped, which gives its delivery back.
    pub(super) fn submit(&mut self, held: HeldRequest) {
        if !self.is_closed {
            let (token, job) = self.requests.insert(held);
            self.scheduler.submit(token, job);
        }
    }

    /// A child has started a job. `at_once` sends an acknowledgement without waiting for others.
    pub(super) fn started(&mut self, id: ChildId, token: Token, at_once: bool) {
        if let Some(child) = self.processes.get(id) {
            let pid = u32::try_from(child.pid()).unwrap_or_default();
            // The child waits for this early acknowledgement. The run is recorded first, so that other workers can fail
            // the task if this one is killed.
            if self.scheduler.may_await_ack(id, token)
                && let Some(held) = self.requests.get_mut(token)
            {
                held.request.record_and_ack();
            }
            self.requests.started(token, pid, at_once);
        }
    }

    /// The committer of a job that has reached its end, whose start may still be unknown here.
    pub(super) fn committer(&mut self, token: Token) -> Option<Arc<Committer>> {
        if let Some(child) = self.scheduler.child_of(token) {
            self.started(child, token, /* at_once */ true);
        }
        self.requests.get(token)?.request.committer().cloned()
    }

    /// Notes which jobs run now. A child sends no message when it starts one, and the scheduler's checks lag behind.
    pub(super) fn poll_started(&mut self) {
        for id in self.processes.ids() {
            for running in self.processes.running(id) {
                self.started(id, running.token, /* at_once */ true);
            }
        }
    }

    /// Takes back the jobs that are still in a child's socket, for other children.
    pub(super) fn take_back(&mut self, id: ChildId) {
        let Some(child) = self.processes.get(id) else { return };
        match child.take_back() {
            Ok(tokens) => self.scheduler.requeue(id, &tokens),
            Err(error) => tracing::error!("Cannot take back the jobs of child pid:{}: {error}", child.pid()),
        }
    }

    /// Drops every request that no child has started, which returns it to its queue.
    pub(super) fn discard_waiting(&mut self) {
        self.take_waiting();
    }

    /// Removes and returns every request that no child has started, in the order of submission.
    pub(super) fn take_waiting(&mut self) -> Vec<HeldRequest> {
        for id in self.processes.ids() {
            self.take_back(id);
        }
        let mut tokens = self.scheduler.discard_waiting();
        tokens.sort_unstable();
        tokens
            .into_iter()
            .filter_map(|token| self.requests.remove(token))
            .chain(self.announced.take_all())
            .collect()
    }

    /// Whether nothing runs any more: no process is left but the main process, which has answered its jobs.
    pub(super) fn has_ended(&self) -> bool {
        self.processes
            .iter()
            .all(|(id, child)| child.is_main_process() && self.scheduler.assigned(id).next().is_none())
    }

    /// Asks a child to exit after the jobs that it has taken.
    pub(super) fn ask_to_exit(&mut self, id: ChildId) {
        self.take_back(id); // makes room for the message
        if let Some(child) = self.processes.get(id)
            && let Err(error) = child.exit()
        {
            tracing::debug!("child pid:{} cannot be told to end: {error}", child.pid());
            let _ = child.kill();
        }
    }
}
