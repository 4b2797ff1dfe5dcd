//! Exchanges and bindings that only this process knows (`kombu/transport/virtual/base.py`, `BrokerState`).

use std::collections::{BTreeSet, HashMap};

use crate::{Address, Binding, Error, ExchangeKind, Topology};

/// The exchanges and bindings that were declared, for a broker that does not store them.
#[derive(Debug, Default)]
pub struct Routes {
    exchanges: HashMap<String, ExchangeKind>,
    bindings: Vec<Binding>,
}

impl Routes {
    /// Adds the exchanges and bindings of a topology.
    ///
    /// # Errors
    /// [`Error::Precondition`] for a known exchange of another type, [`Error::NotFound`] for a binding to an
    /// unknown one.
    pub fn declare(&mut self, topology: &Topology) -> Result<(), Error> {
        for exchange in &topology.exchanges {
            let kind = *self.exchanges.entry(exchange.name.clone()).or_insert(exchange.kind);
            if kind != exchange.kind {
                return Err(Error::Precondition(format!(
                    "exchange {} has the type {}",
                    exchange.name,
                    kind.as_str()
                )));
            }
        }
        for binding in &topology.bindings {
            self.kind(&binding.exchange)?;
            if !self.bindings.contains(binding) {
                self.bindings.push(binding.clone());
            }
        }
        Ok(())
    }

    /// The type of an exchange, or [`Error::NotFound`].
    pub fn kind(&self, exchange: &str) -> Result<ExchangeKind, Error> {
        self.exchanges.get(exchange).copied().ok_or_else(|| Error::NotFound(format!("exchange {exchange}")))
    }

    /// The names of the queues that an address reaches.
    ///
    /// # Errors
    /// [`Error::NotFound`] for an unknown exchange.
    pub fn queues(&self, address: &Address) -> Result<BTreeSet<String>, Error> {
        if address.exchange.is_empty() {
            return Ok([address.routing_key.clone()].into());
        }
        let kind = self.kind(&address.exchange)?;
        let bound = self.bindings.iter().filter(|binding| binding.exchange == address.exchange);
        let matching = bound.filter(|binding| kind.matches(&binding.routing_key, &address.routing_key));
        Ok(matching.map(|binding| binding.queue.clone()).collect())
    }

    /// Removes the bindings of a queue.
    pub fn unbind(&mut self, queue: &str) {
        self.bindings.retain(|binding| binding.queue != queue);
    }
}
