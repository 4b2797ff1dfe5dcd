//! The changes of one queue's leases that wait to be sent to the broker, in batches. A *receipt* is the broker's handle
//! for a delivery. At most `settlers` requests run at a time, each with up to `settle_batch` receipts.

use std::collections::VecDeque;

use super::queue::QueueLimits;

/// What happens to a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Extend,
    Delete,
    Reject,
    /// The message returns to its queue.
    Release,
}

const BY_URGENCY: [Change; 4] = [Change::Extend, Change::Delete, Change::Reject, Change::Release];

/// The receipts and the number of running requests, for each [`Change`].
#[derive(Default)]
pub(super) struct Outbox {
    receipts: [VecDeque<String>; 4],
    running: [usize; 4],
}

impl Outbox {
    pub(super) fn push(&mut self, change: Change, receipt: String) {
        self.receipts[change as usize].push_back(receipt);
    }

    /// The next request, if one may start. It counts as running until [`finish`](Self::finish).
    pub(super) fn start(&mut self, limits: &QueueLimits) -> Option<(Change, Vec<String>)> {
        if self.running.iter().sum::<usize>() >= limits.settlers {
            return None;
        }
        // Each request costs money, so a partial batch fills up while another one is on its way.
        let is_due = |&change: &Change| {
            let least = if self.running[change as usize] == 0 { 1 } else { limits.settle_batch };
            self.receipts[change as usize].len() >= least
        };
        // While extensions run and no deletion does, a deletion goes first. Otherwise acknowledgements would wait for a
        // whole round of extensions.
        let first = (self.running[Change::Extend as usize] > 0 && self.running[Change::Delete as usize] == 0)
            .then_some(Change::Delete);
        let change = first.into_iter().chain(BY_URGENCY).find(is_due)?;
        // An extension that arrives after the release would hide the message again.
        if matches!(change, Change::Reject | Change::Release) && self.has(Change::Extend) {
            return None;
        }
        self.running[change as usize] += 1;
        let receipts = &mut self.receipts[change as usize];
        Some((change, receipts.drain(..receipts.len().min(limits.settle_batch)).collect()))
    }

    pub(super) fn cancel_extensions(&mut self) {
        self.receipts[Change::Extend as usize].clear();
    }

    pub(super) fn finish(&mut self, change: Change) {
        self.running[change as usize] -= 1;
    }

    /// Whether such a change waits or runs.
    pub(super) fn has(&self, change: Change) -> bool {
        self.running[change as usize] > 0 || !self.receipts[change as usize].is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        !BY_URGENCY.into_iter().any(|change| self.has(change))
    }

    /// Whether the broker settles more slowly than it delivers. Receiving then pauses. Extensions do not count:
    /// they come in rounds, and there is at most one for each lease.
    pub(super) fn is_behind(&self, limits: &QueueLimits) -> bool {
        let waiting: usize = self.receipts.iter().map(VecDeque::len).sum();
        waiting - self.receipts[Change::Extend as usize].len() > limits.settle_batch * limits.settlers
    }
}
