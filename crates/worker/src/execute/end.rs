//! What every executor calls at the end of a task. `request/ending.rs` decides the settlement and the events.

use celeriac_protocol::Map;

use crate::observe::events::Dispatcher;
use crate::request::{Outcome, Request, Settlement};

impl Request {
    /// Settles its delivery as this outcome demands. Store the outcome first: a crash in between then loses nothing.
    pub fn end(&mut self, outcome: Outcome, events: &Dispatcher) {
        let ending = self.ending(outcome);
        let Some(settlement) = ending.settlement else { return };
        let is_first = self.settle(settlement);
        if is_first && ending.reports_rejection {
            events.task("task-rejected", &self.info, |fields| {
                fields.insert("requeue", settlement == Settlement::Requeue);
            });
        }
    }

    /// Sends the event of this outcome, if it has one. `fill` adds the result or the exception.
    pub fn report(&self, outcome: Outcome, events: &Dispatcher, fill: impl FnOnce(&mut Map)) {
        if let Some(kind) = self.ending(outcome).event.filter(|_| !self.is_end_dropped()) {
            events.task(kind, &self.info, fill);
        }
    }
}
