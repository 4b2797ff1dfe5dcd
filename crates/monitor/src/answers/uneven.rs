//! Tasks that wait for a slot in one worker, while another worker of their queue has a free one.
//!
//! No I/O: the caller passes the answers of the workers, and the time.

use std::collections::BTreeMap;

use celeriac_broker::description::Quirks;
use celeriac_protocol::Value;

use crate::cluster::{Cluster, Worker};
use crate::queues::Queues;

/// Seconds for which a task may wait, and a slot may be free, before the overview warns of it.
pub(crate) const BRIEF: u64 = 10;
/// The most tasks of one worker that are examined.
const EXAMINED: usize = 1000;

/// The tasks of one queue that have waited in one worker for more than [`BRIEF`].
#[derive(Debug)]
pub(crate) struct Uneven {
    pub queue: String,
    /// The worker in which they wait, and a worker of the same queue that has a free slot.
    pub busy: String,
    pub idle: String,
    pub tasks: u64,
    pub remedy: &'static str,
}

/// A task that waits for a slot.
pub(crate) struct Reserved {
    pub id: String,
    pub queue: Option<String>,
}

/// By queue, one of its workers that has had a free slot for at least [`BRIEF`].
pub(crate) fn idle_workers(cluster: &Cluster, queues: &Queues, now: f64) -> BTreeMap<String, String> {
    let mut idle = BTreeMap::new();
    for (name, worker) in cluster.online() {
        if worker.free_since.is_some_and(|since| now - since >= BRIEF as f64) {
            idle.extend(worker.queues.iter().flatten().map(|queue| (queue.clone(), name.clone())));
        }
    }
    // A worker that leaves messages in the queue would not take those of another worker either.
    idle.retain(|name, _| queues.0.get(name).and_then(|queue| queue.depth()).unwrap_or(0) == 0);
    idle
}

/// The tasks in a worker's answer to `reserved` that wait only for a slot. Celery lists no task there that waits for
/// its ETA or its rate limit (`celery/worker/strategy.py`), and celeriac says what each one waits for.
pub(crate) fn waiting_for_slots(worker: &Worker, answer: &Value) -> Vec<Reserved> {
    let read = |request: &Value| {
        let request = request.as_map()?;
        let text = |part: &str, name: &str| request.get(part)?.as_map()?.get(name)?.as_str();
        if worker.is_celeriac() && text("celeriac", "waits_for") != Some("a free slot") {
            return None;
        }
        let queue = match worker.queues.as_deref()? {
            [only] => Some(only),
            queues => {
                queues.iter().find(|queue| Some(queue.as_str()) == text("delivery_info", "routing_key"))
            }
        };
        let id = request.get("id")?.as_str().filter(|id| id.len() < 256)?;
        Some(Reserved { id: id.to_owned(), queue: queue.cloned() })
    };
    answer.as_list().unwrap_or_default().iter().filter_map(read).take(EXAMINED).collect()
}

/// Advice on the settings that stop this worker from prefetching tasks. It depends on what the broker supports.
pub(crate) fn remedy(worker: &Worker, broker: Quirks) -> &'static str {
    match worker.is_celeriac() {
        true if broker.pushes_deliveries => {
            "Set celeriac_delivery = \"adaptive\" and no worker_prefetch_multiplier. For a quorum queue, set \
             worker_prefetch_multiplier = 1 and task_acks_late = True instead."
        }
        true if broker.suits_disabled_prefetch => "Set worker_disable_prefetch = True.",
        false if broker.celery_can_disable_prefetch => {
            "Set worker_disable_prefetch = True, which needs Celery 5.6."
        }
        _ => "Set worker_prefetch_multiplier = 1 and task_acks_late = True.",
    }
}
