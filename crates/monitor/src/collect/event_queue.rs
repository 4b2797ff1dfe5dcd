//! The queue in which events wait for the monitor.

use std::time::Duration;

use celeriac_broker::{Topology, Transport};

use crate::monitor::Monitor;

/// How much of its events the broker keeps for a monitor that is slow or dead, and for how long.
const BYTES: i64 = 32 << 20;
const TIME: Duration = Duration::from_secs(900);

/// A queue that waits for the monitor's restart where the broker can bound it, else Celery's temporary one.
pub(super) fn topology(monitor: &Monitor, transport: &dyn Transport) -> Topology {
    let settings = monitor.client.parts.settings.events.clone().suited(transport.capabilities());
    if !transport.capabilities().queue_limits {
        return settings.listener(&uuid::Uuid::new_v4().to_string(), "#");
    }
    // The `2` is the version of these arguments: RabbitMQ refuses to declare an existing queue with different ones.
    let mut topology = settings.listener(&format!("monitor.{}.2", monitor.history.id), "#");
    for queue in &mut topology.queues {
        (queue.durable, queue.exclusive, queue.auto_delete) = (true, false, false);
        (queue.expires, queue.message_ttl) = (Some(TIME), Some(TIME));
        queue.arguments.insert("x-max-length-bytes", BYTES);
        // By a policy's `reject-publish`, a full queue would make the broker refuse everybody's events.
        queue.arguments.insert("x-overflow", "drop-head");
        // A policy's exchange would put dropped events among the app's dead letters. So the queue names an exchange
        // that does not exist. It uses its own name, for which the user needs no further rights.
        queue.arguments.insert("x-dead-letter-exchange", queue.name.as_str());
        // A quorum queue would make the workers wait for the disk.
        queue.arguments.insert("x-queue-type", "classic");
    }
    topology
}

/// The queue that celeriac 0.2.0 has declared for the same history. It may still have events, so the monitor drains it.
pub(super) fn former_name(monitor: &Monitor) -> String {
    format!("{}.monitor.{}", monitor.client.parts.settings.events.queue.name, monitor.history.id)
}
