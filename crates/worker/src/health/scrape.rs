//! The metrics that a scrape reads from the state of the worker. `docs/reference/metrics.md` lists all metrics.

use super::procfs::ProcessStat;
use crate::metrics::Exposition;
use crate::request::Stage;
use crate::shared::Consumer;

pub(super) fn write(out: &mut Exposition, consumer: &Consumer) {
    out.gauge("celeriac_worker_info", "The name and the version of the worker.")
        .sample(&[("hostname", consumer.hostname()), ("version", env!("CARGO_PKG_VERSION"))], 1);
    tasks(out, consumer);
    consumer.limiter.iter().for_each(|limiter| limiter.write_metrics(out));
    processes(out, consumer);
    messages(out, consumer);
}

fn tasks(out: &mut Exposition, consumer: &Consumer) {
    if let Some(metrics) = &consumer.metrics {
        metrics.write(out);
    }
    let requests = &consumer.requests;
    out.gauge("celeriac_tasks_running", "Running tasks.").value(requests.count(Stage::Active));
    out.gauge("celeriac_tasks_prefetched", "Tasks waiting for a free slot or for their rate limit.")
        .value(requests.count(Stage::Reserved));
    // The delivery loop's count includes the tasks beyond `worker_eta_task_limit`. It is valid only while consuming.
    let scheduled =
        if consumer.lifecycle.state().consumes() { consumer.queues.prefetching().scheduled } else { 0 };
    out.gauge("celeriac_tasks_scheduled", "Tasks waiting for their ETA.").value(scheduled);
}

fn processes(out: &mut Exposition, consumer: &Consumer) {
    let executor = &consumer.pool.executor;
    out.gauge("celeriac_pool_concurrency", "Tasks that can run at once.").value(executor.concurrency());
    let mut children = executor.stats().processes;
    children.retain(|pid| *pid != std::process::id());
    let memory: Vec<_> =
        children.iter().filter_map(ProcessStat::read).map(|stat| stat.resident_bytes).collect();
    out.gauge("celeriac_pool_processes", "Child processes that run tasks.").value(children.len());
    out.gauge("celeriac_pool_resident_memory_bytes", "Resident memory of all child processes.")
        .value(memory.iter().sum::<u64>());
    out.gauge("celeriac_pool_max_resident_memory_bytes", "Resident memory of the largest child process.")
        .value(memory.iter().max().unwrap_or(&0));
    if let Some(own) = ProcessStat::read("self") {
        out.gauge("process_resident_memory_bytes", "Resident memory of the main process.")
            .value(own.resident_bytes);
        out.counter("process_cpu_seconds_total", "CPU time of the main process.").value(own.cpu_seconds);
    }
}

fn messages(out: &mut Exposition, consumer: &Consumer) {
    let counters = &consumer.counters;
    out.counter("celeriac_broker_reconnects_total", "Reconnections of the consuming connection.")
        .value(consumer.broker.reconnects());
    out.counter("celeriac_messages_rejected_total", "Messages in task queues that the worker cannot run.");
    out.sample(&[("reason", "unregistered")], counters.unregistered.value());
    out.sample(&[("reason", "invalid")], counters.invalid.value());
    out.counter(
        "celeriac_events_dropped_total",
        "Events that were dropped because too many waited for the broker.",
    )
    .value(counters.events_dropped.value());
    out.counter("celeriac_cluster_messages_total", "Heartbeats, events, gossip and remote control messages.");
    for (direction, kinds) in consumer.traffic.by_direction() {
        for (kind, count) in kinds {
            out.sample(&[("direction", direction), ("kind", &kind)], count);
        }
    }
}
