//! The field `celeriac_held` of heartbeats, from which the monitor counts the due tasks of each queue.
//!
//! It has `[due, countdowns, first ETA]` for each queue of which the worker holds a task. `countdowns` counts the tasks
//! that wait for their ETA, and `due` all others. The ETA is in seconds since 1970, or null. The field is not inside
//! the heartbeat's dict `celeriac`, because receivers drop that dict if it is large.

use std::collections::BTreeMap;
use std::sync::Arc;

use celeriac_broker::lock::lock;
use celeriac_protocol::{Map, Value};
use chrono::{DateTime, Utc};

use crate::request::{HeldRequests, Stage};

/// With tasks of more queues, a heartbeat stays small and lacks the field. The monitor then asks the worker.
const MAX_QUEUES: usize = 100;

#[derive(Default)]
struct Counts {
    due: u64,
    countdowns: u64,
    first_eta: Option<DateTime<Utc>>,
}

pub(super) fn add_to(requests: &HeldRequests, heartbeat: &mut Map) {
    let (mut queues, now) = (BTreeMap::<Arc<str>, Counts>::new(), Utc::now());
    requests.for_each(|info| {
        let counts = queues.entry(info.origin.queue.clone()).or_default();
        match info.headers.eta.filter(|eta| *eta > now && info.progress.stage() != Stage::Active) {
            Some(eta) => {
                counts.countdowns += 1;
                counts.first_eta = Some(counts.first_eta.map_or(eta, |first| first.min(eta)));
            }
            None => counts.due += 1,
        }
    });
    // These are unknown tasks, which wait here for a worker that has their code.
    for (queue, count) in &*lock(&requests.unregistered) {
        queues.entry(queue.clone()).or_default().due += count;
    }
    if queues.len() <= MAX_QUEUES {
        let row = |(queue, Counts { due, countdowns, first_eta }): (Arc<str>, Counts)| {
            let first_eta = first_eta.map(|eta| eta.timestamp_millis() as f64 / 1e3);
            (queue.to_string(), Value::List(vec![due.into(), countdowns.into(), first_eta.into()]))
        };
        heartbeat.insert("celeriac_held", queues.into_iter().map(row).collect::<Map>());
    }
}
