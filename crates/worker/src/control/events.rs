//! Switches events on and off, and sends heartbeats and elections on demand.

use std::sync::Arc;
use std::time::Duration;

use celeriac_cluster::heart::Input;
use celeriac_protocol::{Value, repr};

use super::arguments::Arguments;
use super::error::{Answer, invalid, ok};
use crate::cluster::send_heartbeat;
use crate::shared::Consumer;

const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn enable_events(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let was_off = consumer.events().enable("task");
    if !consumer.events().wants_tasks() {
        return Err(invalid("this worker was started without events"));
    }
    if !was_off {
        return ok("task events already enabled");
    }
    tracing::info!("Events of group {{task}} enabled by remote.");
    ok("task events enabled")
}

pub(super) fn disable_events(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    if !consumer.events().disable("task") {
        return ok("task events already disabled");
    }
    tracing::info!("Events of group {{task}} disabled by remote.");
    ok("task events disabled")
}

pub(super) async fn heartbeat(consumer: Arc<Consumer>) -> Answer {
    tracing::debug!("Heartbeat requested by remote.");
    // Before `worker-online`, the worker has not joined the cluster yet.
    if consumer.settings.heartbeat && consumer.cluster.heart().next_timeout().is_none() {
        return Ok(Value::Null);
    }
    if tokio::time::timeout(HEARTBEAT_TIMEOUT, send_heartbeat(&consumer, Input::Asked)).await.is_err() {
        tracing::debug!("a heartbeat could not be sent within {HEARTBEAT_TIMEOUT:?}");
    }
    Ok(Value::Null)
}

pub(super) fn election(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let id = match arguments.take("id") {
        Value::String(id) => id,
        other => repr::value(&other),
    };
    let topic = arguments.text("topic")?;
    if consumer.settings.gossip && !consumer.cluster.election(id, topic, arguments.take("action")) {
        return Err(invalid("too many elections are pending, or gossip is not running"));
    }
    Ok(Value::Null)
}
