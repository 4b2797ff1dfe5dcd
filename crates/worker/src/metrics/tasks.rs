//! Counts and times tasks by name.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_protocol::{Properties, TaskHeaders, TaskMessage, Value};

use super::counters::{Counter, TaskState};
use super::exposition::Exposition;
use super::histogram::Histogram;
use crate::base::wall;

/// The most task names with series of their own. Further tasks share the name [`OTHER`].
const MAX_NAMES: usize = 200;
const OTHER: &str = "__other__";
/// A send time that is older, in seconds, has the wrong unit or comes from a clock that is not set.
const MAX_AGE: f64 = 365.0 * 86_400.0;

/// The series of the registered tasks that the worker has received.
#[derive(Default)]
pub(crate) struct TaskMetrics(Mutex<BTreeMap<String, Arc<Series>>>);

#[derive(Default)]
struct Series {
    states: [Counter; TaskState::ALL.len()],
    wait: Histogram,
    runtime: Histogram,
}

/// Adds one request to the series of its task.
pub(crate) struct Measurement {
    series: Arc<Series>,
    /// When it began to wait, in seconds since 1970.
    due: f64,
    has_runtime: AtomicBool,
}

impl TaskMetrics {
    /// Begins to measure a message of a registered task, which has just arrived.
    pub(crate) fn measure(&self, message: &TaskMessage) -> Measurement {
        let series = self.series(&message.headers.task);
        Measurement { series, due: due(message, wall::now()), has_runtime: AtomicBool::new(false) }
    }

    pub(crate) fn write(&self, out: &mut Exposition) {
        let tasks = lock(&self.0).clone();
        out.counter("celeriac_tasks_total", "Tasks that have reached a state.");
        for (task, series) in &tasks {
            for (state, name) in TaskState::ALL {
                out.sample(&[("task", task), ("state", name)], series.states[state as usize].value());
            }
        }
        out.histogram("celeriac_task_wait_seconds", "Time that tasks waited before they started.");
        for (task, series) in &tasks {
            series.wait.write(out, ("task", task));
        }
        out.histogram("celeriac_task_runtime_seconds", "Time that tasks have run, whatever their outcome.");
        for (task, series) in &tasks {
            series.runtime.write(out, ("task", task));
        }
    }

    fn series(&self, name: &str) -> Arc<Series> {
        let mut tasks = lock(&self.0);
        if let Some(series) = tasks.get(name) {
            return series.clone();
        }
        let name = if tasks.len() < MAX_NAMES { name } else { OTHER };
        tasks.entry(name.to_owned()).or_default().clone()
    }
}

impl Measurement {
    /// Counts a state, and records the wait at the start or the runtime at the end. `arrived` is the task's first
    /// arrival at a worker, if it has waited in the limit store since. Both times are in seconds since 1970.
    pub(crate) fn count(&self, state: TaskState, arrived: Option<f64>, started: Option<f64>) {
        match (state, started) {
            (TaskState::Started, Some(started)) => {
                self.series.wait.observe(started - self.due.min(arrived.unwrap_or(self.due)))
            }
            (_, Some(started)) => self.record_runtime(wall::now() - started),
            (_, None) => {}
        }
        self.series.states[state as usize].count();
    }

    /// Records how long the task has run. Only the first call counts.
    pub(crate) fn record_runtime(&self, seconds: f64) {
        if !self.has_runtime.swap(true, Ordering::Relaxed) {
            self.series.runtime.observe(seconds);
        }
    }
}

/// When a task begins to wait: when it was sent, but not before its ETA. Celery's protocol has no send time, so
/// the arrival stands in for it unless RabbitMQ or the client has added one.
fn due(message: &TaskMessage, now: f64) -> f64 {
    let sent = send_time(&message.headers, &message.properties, now).unwrap_or(now);
    message.headers.eta.map_or(sent, |eta| sent.max(eta.timestamp_micros() as f64 / 1e6))
}

/// When a message was sent, if it says so.
pub fn send_time(headers: &TaskHeaders, properties: &Properties, now: f64) -> Option<f64> {
    let header = headers.other.get("timestamp_in_ms").and_then(Value::as_f64).map(|ms| ms / 1e3);
    let sent = header.or(properties.timestamp.map(|seconds| seconds as f64));
    sent.filter(|sent| (now - MAX_AGE..now).contains(sent))
}
