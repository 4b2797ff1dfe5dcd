//! Exchanges, queues and bindings as data, with the meanings that they have in AMQP.

use std::time::Duration;

use celeriac_protocol::Map;

/// The exchanges, queues and bindings that a program needs. They are declared at the start and again after
/// every reconnect.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Topology {
    /// Declared first.
    pub exchanges: Vec<Exchange>,
    /// Declared second.
    pub queues: Vec<Queue>,
    /// Declared last.
    pub bindings: Vec<Binding>,
}

/// How an exchange selects queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ExchangeKind {
    /// The routing key equals the binding key.
    #[default]
    Direct,
    /// The routing key matches the pattern in the binding key: `*` stands for one word, `#` for any number of
    /// words.
    Topic,
    /// All bound queues receive the message.
    Fanout,
}

/// An exchange.
#[derive(Debug, Clone, PartialEq)]
pub struct Exchange {
    /// The name. The default exchange has an empty name and is never declared.
    pub name: String,
    /// How it selects queues.
    pub kind: ExchangeKind,
    /// Whether it survives a restart of the broker.
    pub durable: bool,
    /// Whether it is deleted with its last binding.
    pub auto_delete: bool,
    /// Further arguments, as the broker names them.
    pub arguments: Map,
}

/// How a queue stores its messages (RabbitMQ's `x-queue-type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum QueueKind {
    /// The broker's default type.
    #[default]
    Classic,
    /// Replicated by consensus. RabbitMQ applies the prefetch limit to each consumer.
    Quorum,
    /// An append-only log.
    Stream,
}

/// A queue.
#[derive(Debug, Clone, PartialEq)]
pub struct Queue {
    /// Its name.
    pub name: String,
    /// How it stores its messages.
    pub kind: QueueKind,
    /// Whether it survives a restart of the broker.
    pub durable: bool,
    /// Whether only the connection that declares it can consume it. It is deleted with that connection.
    pub exclusive: bool,
    /// Whether it is deleted when its last consumer ends.
    pub auto_delete: bool,
    /// The highest priority (`x-max-priority`). Higher ones count as this one.
    pub max_priority: Option<u8>,
    /// How long it can be unused before it is deleted (`x-expires`).
    pub expires: Option<Duration>,
    /// How long a message can wait before it expires (`x-message-ttl`).
    pub message_ttl: Option<Duration>,
    /// The exchange for rejected and expired messages (`x-dead-letter-exchange`).
    pub dead_letter_exchange: Option<String>,
    /// The routing key for these messages (`x-dead-letter-routing-key`). By default they keep their own.
    pub dead_letter_routing_key: Option<String>,
    /// Further arguments, as the broker names them.
    pub arguments: Map,
}

/// A binding: `queue` receives messages of `exchange` whose routing key matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// The queue.
    pub queue: String,
    /// The exchange.
    pub exchange: String,
    /// The binding key or pattern.
    pub routing_key: String,
}

impl Topology {
    /// A durable direct exchange and a queue, bound to it by their common name. Celery declares this for each
    /// task queue.
    pub fn task_queue(queue: Queue) -> Self {
        let name = queue.name.clone();
        Topology {
            exchanges: vec![Exchange::new(name.clone(), ExchangeKind::Direct)],
            bindings: vec![Binding::new(name.clone(), name.clone(), name)],
            queues: vec![queue],
        }
    }

    /// Adds another topology.
    pub fn merge(&mut self, other: Topology) {
        self.exchanges.extend(other.exchanges);
        self.queues.extend(other.queues);
        self.bindings.extend(other.bindings);
    }
}

impl Exchange {
    /// A durable exchange.
    pub fn new(name: impl Into<String>, kind: ExchangeKind) -> Self {
        Exchange { name: name.into(), kind, durable: true, auto_delete: false, arguments: Map::new() }
    }
}

impl Queue {
    /// A durable classic queue.
    pub fn new(name: impl Into<String>) -> Self {
        Queue {
            name: name.into(),
            kind: QueueKind::Classic,
            durable: true,
            exclusive: false,
            auto_delete: false,
            max_priority: None,
            expires: None,
            message_ttl: None,
            dead_letter_exchange: None,
            dead_letter_routing_key: None,
            arguments: Map::new(),
        }
    }

    /// Whether it delivers to a single consumer until that one ends (`x-single-active-consumer`).
    pub fn has_single_active_consumer(&self) -> bool {
        self.arguments.get("x-single-active-consumer").is_some_and(|value| *value != false.into())
    }
}

impl Binding {
    /// A binding of `queue` to `exchange`.
    pub fn new(
        queue: impl Into<String>,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
    ) -> Self {
        Binding { queue: queue.into(), exchange: exchange.into(), routing_key: routing_key.into() }
    }
}
