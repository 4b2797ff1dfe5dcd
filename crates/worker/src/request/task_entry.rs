//! The tasks of a worker, with their state on this worker.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use crate::settings::Settings;
use crate::task::{Rate, Registered, Registry, TaskOptions};

/// The tasks of a worker by name. A Python app may add some while the worker runs.
#[derive(Default)]
pub(crate) struct TaskEntries(RwLock<HashMap<String, Arc<TaskEntry>>>);

impl TaskEntries {
    /// Adds the tasks of a registry. One that replaces another keeps its number of runs.
    pub(crate) fn add(&self, registry: &Registry, settings: &Settings) {
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for name in registry.names() {
            let Some(task) = registry.task(name) else { continue };
            let runs = entries.get(name).map_or(0, |replaced| replaced.runs.load(Ordering::Relaxed));
            let entry = TaskEntry { runs: runs.into(), ..TaskEntry::new(name, task.clone(), settings) };
            entries.insert(name.to_owned(), Arc::new(entry));
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<TaskEntry>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    pub(crate) fn is_resumable(&self, name: &str) -> Option<bool> {
        Some(self.get(name)?.task.declared.is_resumable)
    }

    pub(crate) fn all(&self) -> Vec<Arc<TaskEntry>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }
}

/// A task with its state on this worker: the number of runs, and the limits that remote control can change.
pub struct TaskEntry {
    pub name: String,
    pub(crate) task: Arc<Registered>,
    /// The number of starts.
    pub(crate) runs: AtomicU64,
    limits: RwLock<TaskLimits>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TaskLimits {
    pub(crate) rate: Option<Rate>,
    pub(crate) time: Option<Duration>,
    pub(crate) soft_time: Option<Duration>,
}

impl TaskEntry {
    pub(crate) fn new(name: &str, task: Arc<Registered>, settings: &Settings) -> Self {
        let limits = TaskLimits {
            rate: task.options.rate_limit.clone().or_else(|| settings.task_default_rate_limit.clone()),
            time: task.options.time_limit.or(settings.task_time_limit),
            soft_time: task.options.soft_time_limit.or(settings.task_soft_time_limit),
        };
        TaskEntry { name: name.to_owned(), task, runs: AtomicU64::new(0), limits: RwLock::new(limits) }
    }

    /// Stands for an unregistered task that is only discarded.
    pub(crate) fn stand_in(name: &str, settings: &Settings) -> Option<Arc<Self>> {
        let mut registry = Registry::default();
        registry.declare(name, TaskOptions::default(), Default::default());
        Some(Arc::new(TaskEntry::new(name, registry.task(name)?.clone(), settings)))
    }

    pub fn count_run(&self) {
        self.runs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn limits(&self) -> TaskLimits {
        self.limits.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn change_limits(&self, change: impl FnOnce(&mut TaskLimits)) {
        change(&mut self.limits.write().unwrap_or_else(PoisonError::into_inner));
    }

    pub fn rate(&self) -> Option<Rate> {
        self.limits.read().unwrap_or_else(PoisonError::into_inner).rate.clone()
    }

    /// Its time limits, hard and soft.
    pub(crate) fn time_limits(&self) -> (Option<Duration>, Option<Duration>) {
        let limits = self.limits.read().unwrap_or_else(PoisonError::into_inner);
        (limits.time, limits.soft_time)
    }
}
