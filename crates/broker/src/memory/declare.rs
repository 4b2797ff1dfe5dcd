//! Declares and deletes the exchanges, queues and bindings of the broker in memory.

use tokio::time::Instant;

use super::queue_state::QueueState;
use super::state::{State, refused};
use crate::{Binding, Error, Event, Queue, QueueKind, Topology};

impl State {
    pub(super) fn declare(&mut self, connection: u64, topology: &Topology) -> Result<(), Error> {
        for exchange in topology.exchanges.iter().filter(|exchange| !exchange.name.is_empty()) {
            let known = self.exchanges.entry(exchange.name.clone()).or_insert_with(|| exchange.clone());
            if known != exchange {
                return Err(Error::Precondition(format!("exchange {}", exchange.name)));
            }
        }
        for queue in &topology.queues {
            self.declare_queue(connection, queue)?;
        }
        for binding in &topology.bindings {
            self.bind(binding)?;
        }
        Ok(())
    }

    fn declare_queue(&mut self, connection: u64, queue: &Queue) -> Result<(), Error> {
        if queue.kind == QueueKind::Stream {
            return Err(Error::Unsupported { transport: "memory", what: "keep a stream" });
        }
        let now = Instant::now();
        if let Some(known) = self.queues.get_mut(queue.name.as_str()) {
            if known.owner.is_some_and(|owner| owner != connection) {
                return Err(refused(&queue.name));
            }
            if known.declared != *queue {
                return Err(Error::Precondition(format!("queue {}", queue.name)));
            }
            known.mark_used(now);
        } else {
            let owner = queue.exclusive.then_some(connection);
            self.queues.insert(queue.name.as_str().into(), QueueState::new(queue.clone(), owner, now));
        }
        self.set_timer(&queue.name);
        Ok(())
    }

    fn bind(&mut self, binding: &Binding) -> Result<(), Error> {
        if !self.exchanges.contains_key(&binding.exchange) {
            return Err(Error::NotFound(format!("exchange {}", binding.exchange)));
        }
        if !self.queues.contains_key(binding.queue.as_str()) {
            return Err(Error::NotFound(format!("queue {}", binding.queue)));
        }
        let bindings = self.bindings.entry(binding.exchange.clone()).or_default();
        if !bindings.contains(binding) {
            bindings.push(binding.clone());
        }
        Ok(())
    }

    pub(super) fn bindings(&self) -> Vec<Binding> {
        self.bindings.values().flatten().cloned().collect()
    }

    pub(super) fn delete_queue(&mut self, name: &str) {
        let Some(queue) = self.queues.remove(name) else { return };
        for id in queue.consumers {
            if let Some(session) = self.sessions.get_mut(&id) {
                session.remove_subscription(name);
                session.send(Event::Cancelled { queue: name.to_owned() });
            }
        }
        for (exchange, bindings) in &mut self.bindings {
            let before = bindings.len();
            bindings.retain(|binding| binding.queue != name);
            let deserted = bindings.is_empty() && before > 0;
            if deserted && self.exchanges.get(exchange).is_some_and(|exchange| exchange.auto_delete) {
                self.exchanges.remove(exchange);
            }
        }
        self.bindings.retain(|_, bindings| !bindings.is_empty());
    }
}
