//! The exchange, queues and messages of events (`celery/events/event.py`, `celery/events/receiver.py`).

use std::time::Duration;

use celeriac_broker::{Binding, Capabilities, Exchange, ExchangeKind, Queue, Topology};
use celeriac_protocol::codec::{self, Accept, Serializer};
use celeriac_protocol::{Map, Message, Value, event};

use super::declare::{exchange, of_listener, transient};
use crate::base::wall::{exact_utcoffset, utcoffset};

/// The configuration of events. `topology/cluster.rs` has the methods for celeriac's own cluster exchange.
#[derive(Debug, Clone)]
pub struct EventSettings {
    /// `event_exchange`.
    pub exchange: String,
    /// The type of the exchange; [`suited`](Self::suited) adapts it to the broker.
    pub kind: ExchangeKind,
    /// The template of listeners' queues (`event_queue_ttl`, `event_queue_expires`, ...). Its name is their
    /// prefix (`event_queue_prefix`).
    pub queue: Queue,
    /// The serializer of events (`event_serializer`).
    pub serializer: Serializer,
    /// The accepted content types.
    pub accept: Accept,
    /// Whether the reported offset from UTC may be a fraction of hours, as in Celery 5.7.
    pub exact_utcoffset: bool,
}

impl Default for EventSettings {
    fn default() -> Self {
        EventSettings {
            exchange: event::EXCHANGE.to_owned(),
            kind: ExchangeKind::Topic,
            queue: Queue {
                expires: Some(Duration::from_secs(60)),
                message_ttl: Some(Duration::from_secs(5)),
                ..transient("celeryev")
            },
            serializer: Serializer::Json,
            accept: Accept::default(),
            exact_utcoffset: false,
        }
    }
}

impl EventSettings {
    /// This host's offset from UTC in hours, as events report it.
    pub(crate) fn utcoffset(&self) -> f64 {
        if self.exact_utcoffset { exact_utcoffset() } else { utcoffset().into() }
    }

    /// Adapts the type of the exchange to a broker. Events use a fanout exchange on brokers such as Redis, whose fanout
    /// is publish/subscribe with patterns. Celery does the same (`celery/events/event.py`, `get_exchange`).
    #[must_use]
    pub fn suited(self, capabilities: Capabilities) -> Self {
        let kind = if capabilities.fanout_queues { ExchangeKind::Topic } else { ExchangeKind::Fanout };
        EventSettings { kind, ..self }
    }

    pub fn topology(&self) -> Topology {
        exchange(Exchange::new(&self.exchange, self.kind))
    }

    /// A message from this node with one event or a list of events.
    ///
    /// # Errors
    /// When the serializer cannot encode it.
    pub fn message(&self, hostname: &str, body: &Value) -> Result<Message, codec::EncodeError> {
        let headers = Map::from_iter([("hostname", Value::from(hostname))]);
        Ok(Message::transient(headers, codec::encode(body, self.serializer, None)?))
    }

    /// The queue of the listener with this id, for events that match a routing key.
    pub fn listener(&self, id: &str, routing_key: &str) -> Topology {
        let name = format!("{}.{id}", self.queue.name);
        Topology {
            bindings: vec![Binding::new(&name, &self.exchange, routing_key)],
            queues: vec![of_listener(id, name, &self.queue)],
            ..self.topology()
        }
    }
}
