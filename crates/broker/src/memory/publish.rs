//! Routes published and dead-lettered messages into the queues of the broker in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use celeriac_protocol::Message;
use tokio::time::Instant;

use super::queue_state::Entry;
use super::state::State;
use crate::{Address, Death, DeathReason, Error, ExchangeKind, Published};

impl State {
    pub(super) fn publish(&mut self, address: &Address, message: Message) -> Result<Published, Error> {
        let queues = self.route(&address.exchange, &address.routing_key)?;
        if queues.is_empty() && address.mandatory {
            return Ok(Published::Returned);
        }
        self.enqueue(queues, Entry::new(message, &address.exchange, &address.routing_key));
        Ok(Published::Accepted)
    }

    /// The queues that receive a message, each once.
    fn route(&self, exchange: &str, routing_key: &str) -> Result<Vec<Arc<str>>, Error> {
        let stored_name = |name: &str| self.queues.get_key_value(name).map(|(name, _)| name.clone());
        if exchange.is_empty() {
            return Ok(stored_name(routing_key).into_iter().collect());
        }
        let kind = self.exchanges.get(exchange).map(|exchange| exchange.kind);
        let kind: ExchangeKind = kind.ok_or_else(|| Error::NotFound(format!("exchange {exchange}")))?;
        let bindings = self.bindings.get(exchange).map(Vec::as_slice).unwrap_or_default();
        let names: BTreeSet<&str> = bindings
            .iter()
            .filter(|binding| kind.matches(&binding.routing_key, routing_key))
            .map(|binding| binding.queue.as_str())
            .collect();
        Ok(names.into_iter().filter_map(stored_name).collect())
    }

    fn enqueue(&mut self, mut queues: Vec<Arc<str>>, entry: Entry) {
        let Some(last) = queues.pop() else { return };
        for queue in queues {
            self.push(&queue, entry.clone());
        }
        self.push(&last, entry);
    }

    fn push(&mut self, name: &Arc<str>, entry: Entry) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        queue.push(entry, Instant::now());
        self.dispatch(name);
        self.set_timer(name);
    }

    /// Sends a message to the dead-letter exchange of its queue, if there is one.
    pub(super) fn dead_letter(&mut self, queue: &str, mut entry: Entry, reason: DeathReason) {
        let Some(declared) = self.queues.get(queue).map(|queue| &queue.declared) else { return };
        let Some(exchange) = declared.dead_letter_exchange.clone() else { return };
        let routing_key = declared.dead_letter_routing_key.clone().unwrap_or(entry.routing_key.clone());
        let death = Death { reason, queue, exchange: &entry.exchange, routing_key: &entry.routing_key };
        if !death.record(&mut entry.message) {
            return;
        }
        if let Ok(queues) = self.route(&exchange, &routing_key) {
            self.enqueue(queues, Entry::new(entry.message, &exchange, &routing_key));
        }
    }
}
