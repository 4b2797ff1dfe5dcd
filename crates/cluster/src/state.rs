//! A monitor's view of a cluster: its workers and tasks, as their events describe them
//! (`celery/events/state.py`).

mod index;
mod names;
mod task;
mod tasks;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::Arc;

use celeriac_protocol::{Event, EventError, Value};
use lru::LruCache;

pub use task::Task;
pub use worker::{Drift, Worker};

use names::Names;
use tasks::Tasks;

/// How much is remembered. Workers and tasks without events for the longest time are forgotten first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The number of tasks: 10,000, as in Celery.
    pub tasks: usize,
    /// The number of workers: 5,000, as in Celery.
    pub workers: usize,
    /// The bytes of the arguments, results, tracebacks and ids of all tasks: 32 MiB.
    pub text: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { tasks: 10_000, workers: 5_000, text: 32 << 20 }
    }
}

/// What an event changed.
#[derive(Debug, Clone, PartialEq)]
pub struct Seen {
    /// The worker or the task.
    pub change: Change,
    /// The clock of the worker's machine differs from ours; reported once for each worker.
    pub drift: Option<Drift>,
}

/// What happened to a worker (by its node's name) or to a task (by its id).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A worker is new, announces that it is online, or sends an event after its `worker-offline`.
    Joined(Arc<str>),
    /// A known worker sent an event.
    Heard(Arc<str>),
    /// A worker announced that it stops.
    Left(Arc<str>),
    /// A task is new.
    TaskCreated(Arc<str>),
    /// A known task changed.
    TaskChanged(Arc<str>),
    /// The event belongs to an application's own group; nothing changed.
    Other,
}

/// The workers and tasks of a cluster.
#[derive(Debug)]
pub struct State {
    workers: LruCache<Arc<str>, Worker>,
    max_workers: usize,
    tasks: Tasks,
    names: Names,
    event_count: u64,
    task_count: u64,
}

impl Default for State {
    /// Celery's limits.
    fn default() -> Self {
        State::new(Limits::default())
    }
}

impl State {
    /// An empty state.
    pub fn new(limits: Limits) -> Self {
        State {
            workers: LruCache::unbounded(),
            max_workers: limits.workers,
            tasks: Tasks::new(limits.tasks, limits.text),
            names: Names::default(),
            event_count: 0,
            task_count: 0,
        }
    }

    /// Applies an event that was received at `local_received`, in seconds since 1970.
    ///
    /// Call [`Event::synchronize`] first. It gives the events of clients the logical clock by which they are sorted.
    ///
    /// # Errors
    /// When a task's event has no valid task id. Nothing is changed.
    pub fn event(&mut self, event: Event, local_received: f64) -> Result<Seen, EventError> {
        let seen = match event.group() {
            "worker" => self.worker_event(&event, local_received),
            "task" => self.task_event(event, local_received)?,
            _ => Seen { change: Change::Other, drift: None },
        };
        self.event_count += 1;
        Ok(seen)
    }

    /// Applies a `worker-*` event. The `0.0` here and below says that events are not assumed to have waited in a queue.
    fn worker_event(&mut self, event: &Event, local_received: f64) -> Seen {
        let hostname = self.names.share(&event.hostname);
        if event.subject() == "offline" {
            if let Some(worker) = self.workers.get_mut(&hostname) {
                worker.update(event, local_received, 0.0);
            }
            return Seen { change: Change::Left(hostname), drift: None };
        }
        let worker = self.workers.get_or_insert_mut(hostname.clone(), || Worker::new(hostname.clone()));
        let joins = worker.heartbeats.is_empty() || event.subject() == "online";
        let drift = worker.update(event, local_received, 0.0);
        self.evict_worker();
        Seen { change: if joins { Change::Joined(hostname) } else { Change::Heard(hostname) }, drift }
    }

    fn task_event(&mut self, event: Event, local_received: f64) -> Result<Seen, EventError> {
        let uuid = uuid(&event)?;
        let mut drift = None;
        if event.subject() != "sent" {
            let hostname = self.names.share(&event.hostname);
            let worker = self.workers.get_or_insert_mut(hostname.clone(), || Worker::new(hostname));
            drift = worker.heard(event.timestamp, local_received, 0.0);
            self.evict_worker();
        }
        self.task_count += u64::from(event.subject() == "received");
        let (uuid, created) = self.tasks.event(&uuid, event, &mut self.names);
        Ok(Seen {
            change: if created { Change::TaskCreated(uuid) } else { Change::TaskChanged(uuid) },
            drift,
        })
    }

    fn evict_worker(&mut self) {
        if self.workers.len() > self.max_workers {
            self.workers.pop_lru();
        }
    }

    /// The number of events that were applied.
    pub fn event_count(&self) -> u64 {
        self.event_count
    }

    /// The number of `task-received` events among them.
    pub fn task_count(&self) -> u64 {
        self.task_count
    }

    /// The worker with this node's name.
    pub fn worker(&self, hostname: &str) -> Option<&Worker> {
        self.workers.peek(hostname)
    }

    /// All known workers, in the order of their last events, the latest first.
    pub fn workers(&self) -> impl ExactSizeIterator<Item = &Worker> {
        self.workers.iter().map(|(_, worker)| worker)
    }

    /// The workers whose heartbeats have not stopped.
    pub fn alive_workers(&self, now: f64) -> impl Iterator<Item = &Worker> {
        self.workers().filter(move |worker| worker.alive(now))
    }

    /// The number of known tasks.
    pub fn task_len(&self) -> usize {
        self.tasks.by_uuid.len()
    }

    /// The task with this id.
    pub fn task(&self, uuid: &str) -> Option<&Task> {
        self.tasks.by_uuid.peek(uuid)
    }

    /// All known tasks, in the order of their last events, the latest first.
    pub fn tasks_by_time(&self) -> Vec<&Task> {
        tasks::in_order(self.tasks.by_uuid.iter().map(|(_, task)| task))
    }

    /// The tasks with this name, in the same order.
    pub fn tasks_by_type(&self, name: &str) -> Vec<&Task> {
        self.tasks.under(&self.tasks.by_type, name)
    }

    /// The tasks that a worker has received, in the same order.
    pub fn tasks_by_worker(&self, hostname: &str) -> Vec<&Task> {
        self.tasks.under(&self.tasks.by_worker, hostname)
    }

    /// The known tasks that a task has called, in the same order. The task itself need not be known.
    pub fn children(&self, uuid: &str) -> Vec<&Task> {
        self.tasks.under(&self.tasks.by_parent, uuid)
    }

    /// The task that has called a task.
    pub fn parent(&self, task: &Task) -> Option<&Task> {
        self.task(task.parent_id.as_deref()?)
    }

    /// The first task of a task's workflow.
    pub fn root(&self, task: &Task) -> Option<&Task> {
        self.task(task.root_id.as_deref()?)
    }

    /// The names of all known tasks, sorted.
    pub fn task_types(&self) -> Vec<&str> {
        let mut types: Vec<&str> = self.tasks.by_type.keys().map(|name| &**name).collect();
        types.sort_unstable();
        types
    }

    /// Forgets all tasks, or with `only_ready` those that have finished.
    pub fn clear_tasks(&mut self, only_ready: bool) {
        self.tasks.clear(only_ready);
    }
}

fn uuid(event: &Event) -> Result<String, EventError> {
    match event.fields.get("uuid") {
        None | Some(Value::Null) => Err(EventError::Missing("uuid")),
        Some(Value::String(uuid)) if uuid.is_empty() => Err(EventError::Missing("uuid")),
        Some(Value::String(uuid)) if uuid.len() > task::MAX_NAME => Err(EventError::OutOfRange("uuid")),
        Some(Value::String(uuid)) => Ok(uuid.clone()),
        Some(other) => Err(EventError::Type { field: "uuid", wanted: "str", found: other.type_name() }),
    }
}
