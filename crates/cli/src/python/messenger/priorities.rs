//! Refuses a Python app whose priorities might run in another order than it means.
//!
//! Redis runs the lowest priority first, and RabbitMQ the highest. An app with priorities must state its order if the broker
//! has none of its own, and a stated order must be that of the broker.

use anyhow::{Result, ensure};
use celeriac_broker::Transport;
use celeriac_broker::description::priority_order::{self, OPTION, UNSTATED};
use celeriac_protocol::Value;
use celeriac_python::report::Report;
use celeriac_worker::{Settings, has_priority_queues, uses_priorities};

pub fn check(report: &Report, settings: &Settings, broker: &dyn Transport) -> Result<()> {
    let quirks = broker.quirks();
    let scheduled =
        report.value("beat_schedule").and_then(Value::as_map).into_iter().flat_map(|all| all.iter());
    let mut options =
        scheduled.filter_map(|(_, entry)| entry.as_map()?.get("options")).chain(report.value("task_routes"));
    let mut has_priorities = || uses_priorities(settings, &report.registry()) || options.any(has_priority);
    ensure!(!(quirks.lacks_priority_order && has_priorities()), UNSTATED);
    let stated =
        report.value("broker_transport_options").and_then(|options| options.as_map()?.get(OPTION)?.as_str());
    // The stated order is not checked on PostgreSQL, whose URL may override it, nor in a test worker, whose broker
    // only stands in for the real one.
    let is_fixed = broker.name() != "postgresql" && !report.is_embedded();
    match stated.filter(|_| is_fixed && (quirks.has_priority_steps || has_priority_queues(settings))) {
        Some(stated) => priority_order::check(stated, broker).map_err(anyhow::Error::msg),
        None => Ok(()),
    }
}

/// Routes are dicts, or lists of dicts or of pairs.
fn has_priority(options: &Value) -> bool {
    match options {
        Value::List(items) => items.iter().any(has_priority),
        Value::Map(map) => {
            map.get("priority").and_then(Value::as_i64) > Some(0)
                || map.iter().any(|(_, inner)| has_priority(inner))
        }
        _ => false,
    }
}
