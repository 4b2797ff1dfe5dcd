//! The cluster exchange cannot be used.

use crate::shared::Consumer;

/// The broker refuses the cluster exchange, or its messages cannot be read: this worker uses classic gossip instead.
pub(super) struct Refusal {
    /// Completes the log line "the exchange cannot be …", for example with `declared`.
    what: &'static str,
    error: String,
}

impl Refusal {
    pub(super) fn new(what: &'static str, error: impl ToString) -> Self {
        Refusal { what, error: error.to_string() }
    }

    pub(super) fn log(&self, consumer: &Consumer) {
        let exchange = consumer.cluster.exchange.name();
        let Refusal { what, error } = self;
        tracing::warn!(
            "gossip: the exchange {exchange} cannot be {what}; falling back to classic gossip ({error})"
        );
    }
}
