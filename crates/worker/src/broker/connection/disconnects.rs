//! Reports that a connection is lost.

use celeriac_broker::Error;
use tokio::sync::mpsc;

/// Reports the loss of one connection. Several parts notice the same loss, perhaps late: reports about an
/// earlier connection are ignored.
#[derive(Clone)]
pub(crate) struct DisconnectReporter {
    /// The number of the connection.
    pub(super) generation: u64,
    pub(super) reports: mpsc::UnboundedSender<(u64, Error)>,
}

impl DisconnectReporter {
    pub(crate) fn report(&self, error: Error) {
        // Nobody receives it when the worker has ended.
        let _ = self.reports.send((self.generation, error));
    }
}
