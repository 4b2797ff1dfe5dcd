//! Switches events on and off, and sends heartbeats and elections on demand.

use std::sync::Arc;
use std::time::Duration;

use celeriac_cluster::heart::Input;
use celeriac_protocol::{Value, repr};

use super::arguments::Arguments;
use super::error::{CommandError, ok};
use crate::cluster::send_heartbeat;
use crate::shared::Consumer;

/// How long it may take to send a heartbeat.
const PATIENCE: Duration = Duration::from_secs(2);

pub(super) fn enable_events(consumer: &Arc<Consumer>, _: Arguments) -> Result<Value, CommandError> {
    let enabled = consumer.events().enable("task");
    if !consumer.events().wants_tasks() {
        return Err(CommandError::Value("this worker was started without events".to_owned()));
    }
    if !enabled {
        return ok("task events already enabled");
    }
    tracing::info!("Events of group {{task}} enabled by remote.");
    ok("task events enabled")
}

pub(super) fn disable_events(consumer: &Arc<Consumer>, _: Arguments) -> Result<Value, CommandError> {
    if !consumer.events().disable("task") {
        return ok("task events already disabled");
    }
    tracing::info!("Events of group {{task}} disabled by remote.");
    ok("task events disabled")
}

pub(super) async fn heartbeat(consumer: Arc<Consumer>) -> Result<Value, CommandError> {
    tracing::debug!("Heartbeat requested by remote.");
    // Before `worker-online`, the worker has not joined the cluster yet.
    if consumer.settings.heartbeat && consumer.cluster.heart().next_timeout().is_none() {
        return Ok(Value::Null);
    }
    if tokio::time::timeout(PATIENCE, send_heartbeat(&consumer, Input::Asked)).await.is_err() {
        tracing::debug!("a heartbeat could not be sent within {PATIENCE:?}");
    }
    Ok(Value::Null)
}

pub(super) fn election(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Result<Value, CommandError> {
    let id = match arguments.take("id") {
        Value::String(id) => id,
        other => repr::value(&other),
    };
    let topic = arguments.text("topic")?;
    if consumer.settings.gossip && !consumer.cluster.election(id, topic, arguments.take("action")) {
        return Err(CommandError::Value(
            "too many elections are pending, or gossip is not running".to_owned(),
        ));
    }
    Ok(Value::Null)
}
