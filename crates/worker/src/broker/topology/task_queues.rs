//! Task queues and their exchanges.

use celeriac_broker::{Binding, Exchange, ExchangeKind, Queue, QueueKind, Topology};

/// The known task queues, and the defaults for others.
#[derive(Debug, Clone, PartialEq)]
pub struct Queues {
    /// `task_default_queue`.
    pub default: String,
    /// `task_default_queue_type` and `task_create_missing_queue_type`.
    pub kind: QueueKind,
    /// `task_queue_max_priority`.
    pub max_priority: Option<u8>,
    /// `task_queues`.
    pub known: Vec<TaskQueue>,
}

impl Default for Queues {
    fn default() -> Self {
        Queues {
            default: "celery".to_owned(),
            kind: QueueKind::Classic,
            max_priority: None,
            known: Vec::new(),
        }
    }
}

impl Queues {
    /// The queue with this name, or the default one. An unknown queue gets the default options
    /// (`task_create_missing_queues`).
    pub fn queue(&self, name: Option<&str>) -> TaskQueue {
        let name = name.unwrap_or(&self.default);
        let known = self.known.iter().find(|queue| queue.name() == name);
        known.cloned().unwrap_or_else(|| {
            let missing = Queue { kind: self.kind, max_priority: self.max_priority, ..Queue::new(name) };
            missing.into()
        })
    }
}

/// A queue that a worker consumes, with its bindings.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskQueue {
    pub queue: Queue,
    /// Its exchange. An empty name is the default exchange.
    pub exchange: Exchange,
    /// The routing key that binds it to its exchange.
    pub routing_key: String,
    /// Further exchanges that it is bound to, with their routing keys (`kombu.Queue.bindings`).
    pub bindings: Vec<(Exchange, String)>,
    /// Whether it is used as it exists: neither it nor its exchanges are declared (`kombu.Queue.no_declare`).
    pub no_declare: bool,
}

impl TaskQueue {
    pub fn name(&self) -> &str {
        &self.queue.name
    }

    pub(crate) fn has_ttl(&self) -> bool {
        self.queue.message_ttl.is_some() || self.queue.arguments.get("x-message-ttl").is_some()
    }

    pub(crate) fn has_dead_letters(&self) -> bool {
        self.queue.dead_letter_exchange.is_some()
            || self.queue.arguments.get("x-dead-letter-exchange").is_some()
    }

    pub(crate) fn has_max_length(&self) -> bool {
        ["x-max-length", "x-max-length-bytes"].iter().any(|name| self.queue.arguments.get(name).is_some())
    }

    /// `x-delivery-limit`: the number of returns after which a quorum queue drops a message.
    pub(crate) fn delivery_limit(&self) -> Option<i64> {
        self.queue.arguments.get("x-delivery-limit")?.as_i64()
    }

    /// What is declared before it is consumed. The broker binds every queue to the default exchange itself.
    pub fn topology(&self) -> Topology {
        if self.no_declare {
            return Topology::default();
        }
        let own = (!self.exchange.name.is_empty()).then_some((&self.exchange, &self.routing_key));
        let further = self.bindings.iter().map(|(exchange, key)| (exchange, key));
        let mut topology = Topology { queues: vec![self.queue.clone()], ..Topology::default() };
        for (exchange, key) in own.into_iter().chain(further) {
            topology.exchanges.push(exchange.clone());
            topology.bindings.push(Binding::new(self.name(), &exchange.name, key));
        }
        topology
    }
}

/// Binds the queue to a direct exchange of the same name, as Celery does by default.
impl From<Queue> for TaskQueue {
    fn from(queue: Queue) -> Self {
        let name = queue.name.clone();
        let exchange = Exchange::new(&name, ExchangeKind::Direct);
        TaskQueue { queue, exchange, routing_key: name, bindings: Vec::new(), no_declare: false }
    }
}
