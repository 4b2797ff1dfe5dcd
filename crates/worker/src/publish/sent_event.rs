//! The event `task-sent` (`celery/app/amqp.py`, `as_task_v2` and `send_task_message`).

use std::time::Duration;

use celeriac_broker::{Address, PublisherConnection};
use celeriac_protocol::event::Event;
use celeriac_protocol::{LamportClock, Map, TaskHeaders, time};
use chrono::{DateTime, Utc};
use tokio::time::timeout;

use crate::base::wall::now;
use crate::broker::topology::EventSettings;

/// How long a call waits for its event, which may go to a second broker that is down.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The fields of `task-sent`, from the message and its address.
pub(super) fn fields(headers: &TaskHeaders, address: &Address) -> Map {
    let iso = |time: Option<DateTime<Utc>>| time.map(time::iso);
    // The default exchange routes to the queue with the name of the routing key.
    let queue = address.exchange.is_empty().then(|| address.routing_key.clone());
    Map::from_iter([
        ("uuid", headers.id.as_str().into()),
        ("root_id", headers.root_id.clone().into()),
        ("parent_id", headers.parent_id.clone().into()),
        ("name", headers.task.as_str().into()),
        ("args", headers.argsrepr.clone().into()),
        ("kwargs", headers.kwargsrepr.clone().into()),
        ("retries", headers.retries.into()),
        ("eta", iso(headers.eta).into()),
        ("expires", iso(headers.expires).into()),
        ("queue", queue.into()),
        ("exchange", address.exchange.as_str().into()),
        ("routing_key", address.routing_key.as_str().into()),
    ])
}

/// Publishes the event. The call is sent already, so errors are only logged.
pub(super) async fn publish(
    publisher: &PublisherConnection,
    settings: &EventSettings,
    origin: &str,
    clock: &LamportClock,
    fields: Map,
) {
    let event = Event {
        kind: "task-sent".into(),
        hostname: origin.to_owned(),
        utcoffset: Some(settings.utcoffset()),
        pid: Some(crate::base::main_pid::get().into()),
        clock: Some(clock.forward()),
        timestamp: now(),
        fields,
    };
    let address = Address::exchange(&settings.exchange, event.routing_key());
    let publishing = async {
        let message = settings.message(origin, &event.into_value()).map_err(|error| error.to_string())?;
        let sent = timeout(TIMEOUT, publisher.publish_to(&settings.topology(), &address, message)).await;
        sent.map_err(|_| format!("no answer within {TIMEOUT:?}"))?.map_err(|error| error.to_string())
    };
    if let Err(error) = publishing.await {
        tracing::warn!("cannot send the task-sent event: {error}");
    }
}
