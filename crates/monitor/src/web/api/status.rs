use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use celeriac_worker::Exposition;
use celeriac_worker::wall::now;

use super::answer::Shared;

pub async fn metrics(State(site): Shared) -> impl IntoResponse {
    let (live, mut out) = (site.monitor.live(), Exposition::default());
    live.metrics.write(&live.cluster, &mut out);
    out.gauge("celeriac_monitor_queue_depth", "Messages waiting in a queue.");
    for (name, queue) in &live.queues.0 {
        queue.depth().iter().for_each(|depth| out.sample(&[("queue", name)], depth));
    }
    out.counter("celeriac_monitor_events_total", "Valid events that have arrived.").value(live.events);
    out.counter("celeriac_monitor_skipped_events_total", "Events that were invalid or not accepted.")
        .value(live.skipped.0);
    out.gauge("celeriac_monitor_tasks", "Tasks in the history.")
        .value(site.monitor.history.counts().iter().sum::<u64>());
    out.gauge("celeriac_monitor_connected", "Whether the monitor receives events.")
        .value(u8::from(live.disconnected.is_none()));
    out.gauge("celeriac_monitor_lag_seconds", "Time since all events were handled.")
        .value(format!("{:.3}", now() - live.caught_up));
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], out.finish())
}
