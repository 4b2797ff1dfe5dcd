//! The messages of one run of a periodic task. Python builds them, but `python/celeriac/beat/producer.py` captures them
//! before kombu publishes them, and passes them to the messenger.

use std::sync::Arc;
use std::time::Duration;

use celeriac_beat::{Outgoing, Prepared};
use celeriac_broker::{Address, Envelope, PublisherConnection, Topology, Transport};
use celeriac_protocol::Value;
use futures_util::FutureExt;

use crate::report::Broker;
use crate::report::fields::Fields;
use crate::report::queues::{exchange, task_queue};

/// How long an event may wait for the broker.
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads captured messages. The scheduler publishes the last task of a run itself, together with its record of that
/// run. This type publishes any other tasks, and the `task-sent` events.
pub struct Publishing {
    /// Connects only when there is something to publish.
    publisher: Arc<PublisherConnection>,
    /// Whether the broker has types of queues, so that a declaration keeps an explicit `classic`.
    has_queue_types: bool,
}

impl Publishing {
    /// For the broker of the tasks.
    pub fn new(transport: Arc<dyn Transport>, broker: &Broker) -> Self {
        let publisher = Arc::new(PublisherConnection::new(transport));
        Publishing { publisher, has_queue_types: broker.has_queue_types() }
    }

    /// Returns the last task of a run for the scheduler to publish, and a future that sends the events afterwards. If
    /// the task's class has sent several tasks, the earlier ones are published now.
    pub(super) async fn prepare(&self, messages: &[Value]) -> Prepared {
        let (mut tasks, mut events) = (Vec::new(), Vec::new());
        for message in messages {
            match self.read(message) {
                Ok((outgoing, true)) => events.push(outgoing),
                Ok((outgoing, false)) => tasks.push(outgoing),
                Err(reason) => return Prepared::Failed(reason),
            }
        }
        let last = tasks.pop();
        for Outgoing { needs, address, message, .. } in tasks {
            match self.publisher.publish_to(&needs, &address, message).await {
                Ok(_) => {}
                Err(error) if error.is_recoverable() => return Prepared::Postponed(error.to_string()),
                Err(error) => return Prepared::Failed(error.to_string()),
            }
        }
        let announce = (!events.is_empty()).then(|| announce(self.publisher.clone(), events).boxed());
        Prepared::Ready(last.map(Box::new), announce)
    }

    /// Converts a captured message, and returns whether it is an event.
    fn read(&self, message: &Value) -> Result<(Outgoing, bool), String> {
        let fields = Fields::of("message", message).map_err(|error| error.to_string())?;
        let (Value::String(envelope), Value::Bytes(body)) = (fields.value("envelope"), fields.value("body"))
        else {
            return Err("the message has no body".to_owned());
        };
        let mut message =
            Envelope::decode(envelope.clone().into()).map_err(|error| error.to_string())?.message;
        message.body = body.clone().into();
        let mut needs = Topology::default();
        for declared in fields.list("declare") {
            // kombu declares queues and exchanges. Only the description of a queue has a `name` at its top level.
            let add = |declared: Fields<'_>| match declared.text("name") {
                Some(_) => {
                    task_queue(&declared, self.has_queue_types).map(|queue| needs.merge(queue.topology()))
                }
                None => exchange(&declared, "exchange").map(|exchange| needs.exchanges.push(exchange)),
            };
            Fields::of("queue", declared).and_then(add).map_err(|error| error.to_string())?;
        }
        let text = |name| fields.text(name).unwrap_or_default();
        let address = Address::exchange(text("exchange"), text("routing_key"));
        Ok((Outgoing::new(needs, address, message), fields.truth("is_event")))
    }
}

async fn announce(publisher: Arc<PublisherConnection>, events: Vec<Outgoing>) {
    for Outgoing { needs, address, message, .. } in events {
        let publish = || publisher.publish_to(&needs, &address, message.clone());
        // The first attempt may only find that the idle connection is lost.
        let publishing = async { if publish().await.is_ok() { Ok(()) } else { publish().await.map(drop) } };
        match tokio::time::timeout(EVENT_TIMEOUT, publishing).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!("cannot send the task-sent event: {error}"),
            Err(_) => tracing::warn!("cannot send the task-sent event within {EVENT_TIMEOUT:?}"),
        }
    }
}
