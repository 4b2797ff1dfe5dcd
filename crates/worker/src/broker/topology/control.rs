//! The exchanges, queues and messages of remote control (`kombu/pidbox.py`, `Mailbox`).

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Address, Binding, Exchange, ExchangeKind, Queue, Topology, Transport};
use celeriac_protocol::codec::{self, Accept, Serializer};
use celeriac_protocol::control::{self, Request};
use celeriac_protocol::{LamportClock, Map, Message, Value};

use super::declare::{exchange, of_listener, transient};
use crate::base::wall::now;

/// The default of `control_queue_ttl`.
const TTL: Duration = Duration::from_secs(300);

#[derive(Debug, Clone)]
pub struct ControlSettings {
    /// `control_exchange`: the names of exchanges and queues are derived from it.
    pub namespace: String,
    /// The template of its queues (`control_queue_ttl`, `control_queue_expires`, ...). Its name is not used.
    pub queue: Queue,
    /// The serializer of requests and answers (`task_serializer`).
    pub serializer: Serializer,
    /// The accepted content types (`accept_content`).
    pub accept: Accept,
    /// The logical clock of its messages, separate from the one of events.
    pub clock: Arc<LamportClock>,
}

impl Default for ControlSettings {
    fn default() -> Self {
        ControlSettings {
            namespace: "celery".to_owned(),
            queue: Queue { expires: Some(Duration::from_secs(10)), message_ttl: Some(TTL), ..transient("") },
            serializer: Serializer::Json,
            accept: Accept::default(),
            clock: Arc::default(),
        }
    }
}

impl ControlSettings {
    pub fn requests(&self) -> Topology {
        exchange(Exchange {
            durable: false,
            ..Exchange::new(control::exchange(&self.namespace), ExchangeKind::Fanout)
        })
    }

    pub fn replies(&self) -> Topology {
        exchange(Exchange {
            durable: false,
            ..Exchange::new(control::reply_exchange(&self.namespace), ExchangeKind::Direct)
        })
    }

    /// The queue of the requests to a node.
    pub fn mailbox(&self, hostname: &str) -> Topology {
        self.bound(self.requests(), control::queue(hostname, &self.namespace), "")
    }

    /// Where to send a command that waits for answers. The broker returns the command if no worker runs, which ends the
    /// wait.
    ///
    /// On RabbitMQ, the queue that keeps revokes for later workers would prevent that return. It takes only commands
    /// with an empty routing key, so those that need not be kept get another key. The workers' own queues ignore the
    /// key.
    pub fn address(&self, transport: &dyn Transport, method: &str) -> Address {
        let bypasses_kept_revokes = transport.quirks().speaks_amqp && !control::commands::is_kept(method);
        Address::exchange(
            control::exchange(&self.namespace),
            if bypasses_kept_revokes { "mailboxes" } else { "" },
        )
        .mandatory()
    }

    /// The queue of the answers to the client with this id.
    pub fn reply_box(&self, oid: &str) -> Topology {
        self.bound(self.replies(), control::reply_queue(oid, &self.namespace), oid)
    }

    /// For how long an answer waits on a broker that cannot tell whether its caller still listens.
    pub(crate) fn reply_lifetime(&self) -> Duration {
        self.queue.message_ttl.unwrap_or(TTL).max(self.queue.expires.unwrap_or_default())
    }

    /// Adds a queue to the topology of an exchange, bound with the routing key `oid`.
    fn bound(&self, exchange: Topology, name: String, oid: &str) -> Topology {
        let binding = Binding::new(&name, &exchange.exchanges[0].name, oid);
        Topology { bindings: vec![binding], queues: vec![of_listener(oid, name, &self.queue)], ..exchange }
    }

    /// Advances the logical clock to the one of a received message.
    pub fn hear(&self, message: &Message) {
        let clock = message.headers.get("clock").and_then(Value::as_i64);
        self.clock.adjust(clock.and_then(|clock| u64::try_from(clock).ok()).unwrap_or_default());
    }

    /// A request, whose sender waits `timeout` for answers.
    ///
    /// # Errors
    /// When the serializer cannot encode its arguments.
    pub fn request(&self, request: Request, timeout: Duration) -> Result<Message, codec::EncodeError> {
        let expires =
            if timeout.is_zero() { Value::Int(0) } else { Value::Float(now() + timeout.as_secs_f64()) };
        let headers = Map::from_iter([("clock", self.clock.forward().into()), ("expires", expires)]);
        let body = codec::encode(&request.into_value(), self.serializer, None)?;
        let mut message = Message::transient(headers, body);
        // Celery's requests are persistent, although its control queues are not durable.
        message.properties.delivery_mode = Some(2);
        Ok(message)
    }

    /// An answer to the request with this ticket.
    ///
    /// # Errors
    /// When the serializer cannot encode it.
    pub fn reply(
        &self,
        hostname: &str,
        answer: Value,
        ticket: Option<String>,
    ) -> Result<Message, codec::EncodeError> {
        let headers = Map::from_iter([
            ("ticket", ticket.map_or(Value::Null, Value::from)),
            ("clock", self.clock.forward().into()),
        ]);
        let body: Map = [(hostname.to_owned(), answer)].into_iter().collect();
        Ok(Message::transient(headers, codec::encode(&body.into(), self.serializer, None)?))
    }
}
