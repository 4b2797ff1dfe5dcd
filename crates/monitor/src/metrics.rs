//! Flower's metrics (`flower/events.py`): counts events and run times by worker and task name. No I/O.

use std::collections::BTreeMap;

use celeriac_protocol::Event;
use celeriac_worker::Exposition;

use crate::cluster::Cluster;
use crate::history::timing::{OTHER, entry};
use crate::history::{State, Step, Task};

/// The most pairs of worker and task. Further tasks of a worker share the name [`OTHER`].
const MAX_SERIES: usize = 5000;
/// The most types of events for one task.
const MAX_TYPES: usize = 16;
/// The default buckets of Prometheus's client for Python.
const BOUNDS: [f64; 14] = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0];

/// The metrics of one task name on one worker or client.
#[derive(Debug, Default)]
struct Series {
    events: BTreeMap<String, u64>,
    /// The histogram of run times. The buckets are not cumulative, and the last one has no upper bound.
    buckets: [u64; BOUNDS.len() + 1],
    runtime_sum: f64,
    /// For how long the last started task had waited in the worker (0 after its end), and how many wait there now.
    prefetch_time: Option<f64>,
    prefetched: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    /// For each worker or client, the time of its last event, and its tasks.
    senders: BTreeMap<String, (f64, BTreeMap<String, Series>)>,
    series: usize,
}

impl Metrics {
    /// Counts one event. `step` says what it has changed in its task.
    pub(crate) fn observe(&mut self, event: &Event, task: &Task, step: Step, now: f64) {
        if self.senders.len() >= MAX_SERIES && !self.senders.contains_key(&event.hostname) {
            return;
        }
        let (last, tasks) = entry(&mut self.senders, &event.hostname);
        let name = task.name.as_deref().unwrap_or_default();
        let is_new = !tasks.contains_key(name);
        self.series += usize::from(is_new && self.series <= MAX_SERIES);
        let series = entry(tasks, if is_new && self.series > MAX_SERIES { OTHER } else { name });
        *last = now;
        if series.events.len() < MAX_TYPES || series.events.contains_key(&*event.kind) {
            *entry(&mut series.events, &event.kind) += 1;
        }
        if let (Step::Ended { state: State::Succeeded, .. }, Some(runtime)) = (step, task.runtime) {
            series.buckets[BOUNDS.partition_point(|bound| *bound < runtime)] += 1;
            series.runtime_sum += runtime;
        }
        let one_less = series.prefetched.map(|count| count.saturating_sub(1));
        match step {
            // As in Flower, a task with an ETA does not count as prefetched.
            _ if task.eta.is_some() => {}
            Step::Received => series.prefetched = Some(series.prefetched.unwrap_or(0) + 1),
            Step::Started { prefetched: time @ Some(_), .. } => {
                (series.prefetch_time, series.prefetched) = (time, one_less)
            }
            // The task has ended without a start, such as by a revoke.
            Step::Ended { ran: None, .. } => series.prefetched = one_less,
            Step::Ended { state: State::Succeeded | State::Failed, .. } => series.prefetch_time = Some(0.0),
            _ => {}
        }
    }

    /// Forgets the workers that the cluster has forgotten, and clients that are silent for `keep` seconds.
    pub(crate) fn sweep(&mut self, cluster: &Cluster, now: f64, keep: f64) {
        self.senders.retain(|name, (last, tasks)| {
            let worker = cluster.workers.get(name);
            if worker.is_some_and(|worker| !worker.is_online()) {
                tasks.values_mut().for_each(|series| series.prefetched = series.prefetched.map(|_| 0));
            }
            worker.is_some() || now - *last <= keep
        });
        self.series = self.senders.values().map(|(_, tasks)| tasks.len()).sum();
    }

    pub(crate) fn write(&self, cluster: &Cluster, out: &mut Exposition) {
        let all = || {
            self.senders.iter().flat_map(|(worker, (_, tasks))| {
                tasks.iter().map(move |(task, series)| (("task", &**task), ("worker", &**worker), series))
            })
        };
        out.counter("flower_events_total", "Task events.");
        for (task, worker, series) in all() {
            series.events.iter().for_each(|(kind, count)| out.sample(&[task, ("type", kind), worker], count));
        }
        out.histogram("flower_task_runtime_seconds", "Run time of tasks that have succeeded.");
        for (task, worker, series) in
            all().filter(|(.., series)| series.buckets.iter().any(|count| *count > 0))
        {
            let bounds = BOUNDS.iter().map(|bound| format!("{bound:?}")).chain(["+Inf".to_owned()]);
            let mut count = 0;
            for (bound, bucket) in bounds.zip(series.buckets) {
                count += bucket;
                out.suffixed("_bucket", &[("le", &bound), task, worker], count);
            }
            out.suffixed("_count", &[task, worker], count);
            out.suffixed("_sum", &[task, worker], series.runtime_sum);
        }
        out.gauge("flower_task_prefetch_time_seconds", "Time that a running task waited in its worker.");
        all().for_each(|(task, worker, series)| {
            series.prefetch_time.iter().for_each(|time| out.sample(&[task, worker], time))
        });
        out.gauge("flower_worker_prefetched_tasks", "Tasks waiting in a worker.");
        all().for_each(|(task, worker, series)| {
            series.prefetched.iter().for_each(|count| out.sample(&[task, worker], count))
        });
        out.gauge("flower_worker_online", "Whether a worker is online.");
        for (name, worker) in &cluster.workers {
            out.sample(&[("worker", name)], u8::from(worker.is_online()));
        }
        out.gauge("flower_worker_number_of_currently_executing_tasks", "Tasks that a worker is running.");
        for (name, worker) in &cluster.workers {
            out.sample(&[("worker", name)], worker.reported.active.unwrap_or(0));
        }
    }
}
