//! Tasks that wait for their ETA.

use std::sync::Arc;

use celeriac_broker::Delivery;
use chrono::{DateTime, Utc};

use super::schedule::Schedule;
use crate::acks::AckHandle;
use crate::request::Request;

/// The tasks that wait for their ETA. Above `worker_eta_task_limit`, the broker keeps those that are due
/// last.
pub(super) struct EtaTasks {
    requests: Schedule<Box<Request>>,
    /// Tasks that the broker keeps. Each one is requeued when it is due, and delivered again at once.
    parked: Schedule<(Arc<str>, AckHandle)>,
    /// The change of the number of waiting deliveries by queue, since the last
    /// [`take_changes`](Self::take_changes).
    changes: Vec<(Arc<str>, isize)>,
}

impl EtaTasks {
    pub(super) fn new() -> Self {
        EtaTasks { requests: Schedule::new(), parked: Schedule::new(), changes: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len() + self.parked.len()
    }

    /// The number of tasks that the broker keeps.
    pub(super) fn parked(&self) -> usize {
        self.parked.len()
    }

    pub(super) fn insert(&mut self, eta: DateTime<Utc>, request: Box<Request>) {
        self.note(request.info.origin.queue.clone(), 1);
        self.requests.insert(eta, request);
    }

    fn note(&mut self, queue: Arc<str>, change: isize) {
        match self.changes.last_mut() {
            Some((last, changes)) if Arc::ptr_eq(last, &queue) => *changes += change,
            _ => self.changes.push((queue, change)),
        }
    }

    /// When the next task is due.
    pub(super) fn next_due(&self) -> Option<DateTime<Utc>> {
        self.requests.next_due().into_iter().chain(self.parked.next_due()).min()
    }

    /// Removes a task that is due. Due tasks that the broker keeps go back to their queues.
    pub(super) fn pop_due(&mut self, now: DateTime<Utc>) -> Option<Box<Request>> {
        while let Some((queue, ack)) = self.parked.pop_due(now) {
            self.note(queue, -1);
            drop(ack);
        }
        let request = self.requests.pop_due(now)?;
        self.note(request.info.origin.queue.clone(), -1);
        Some(request)
    }

    /// Leaves tasks with the broker, those that are due last first, until at most `limit` of the `held`
    /// unsettled deliveries are in memory. Returns whether these are the first ones.
    pub(super) fn park(&mut self, held: usize, limit: usize) -> bool {
        let had_none = self.parked.len() == 0;
        let mut in_memory = held.saturating_sub(self.parked.len());
        while in_memory > limit
            && let Some((eta, request)) = self.requests.pop_last()
        {
            let queue = request.info.origin.queue.clone();
            self.parked.insert(eta, (queue, (*request).into_ack_handle()));
            in_memory -= 1;
        }
        had_none && self.parked.len() > 0
    }

    /// The deliveries of the tasks in memory.
    pub(super) fn copies(&self) -> impl Iterator<Item = Delivery> {
        self.requests.iter().filter_map(|request| request.delivery())
    }

    /// The changes since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<(Arc<str>, isize)> {
        std::mem::take(&mut self.changes)
    }

    /// Returns all tasks to their queues.
    pub(super) fn give_back(&mut self) {
        while let Some((_, request)) = self.requests.pop_last() {
            self.note(request.info.origin.queue.clone(), -1);
        }
        while let Some((_, (queue, _))) = self.parked.pop_last() {
            self.note(queue, -1);
        }
    }
}
