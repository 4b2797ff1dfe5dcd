//! Holds requests until the main process has run the receivers of their `task_received`, which may revoke them.

use std::collections::VecDeque;

use super::requests::HeldRequest;

/// Requests in their order, each with the number of its batch. One answer of the main process releases a batch.
#[derive(Default)]
pub(super) struct Announced {
    requests: VecDeque<(u64, HeldRequest)>,
    batch: u64,
}

impl Announced {
    pub(super) fn push(&mut self, held: HeldRequest) {
        self.requests.push_back((self.batch, held));
    }

    /// Ends the current batch and returns its number, unless it is empty.
    pub(super) fn end_batch(&mut self) -> Option<u64> {
        let batch = self.requests.back().map(|(batch, _)| *batch).filter(|batch| *batch == self.batch)?;
        self.batch += 1;
        Some(batch)
    }

    /// Takes the next request of this batch or an earlier one.
    pub(super) fn release(&mut self, last_batch: u64) -> Option<HeldRequest> {
        self.requests.pop_front_if(|(batch, _)| *batch <= last_batch).map(|(_, held)| held)
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = HeldRequest> {
        self.requests.drain(..).map(|(_, held)| held)
    }
}
