//! The limited requests that the store does not have yet, in the order of their arrival.

use std::collections::VecDeque;
use std::sync::Arc;

use celeriac_limits::Offer;
use tokio::time::Instant;

use crate::request::Request;

/// The most offers and bytes in one round. A larger message goes alone.
const MAX_COUNT: usize = 256;
const MAX_BYTES: usize = 1 << 20;

pub(super) struct Pending {
    pub request: Box<Request>,
    pub offer: Offer,
    /// Whether monitors know that this worker has received it.
    pub is_announced: bool,
    /// When it first was a duplicate of a task whose state was unknown.
    pub in_doubt_since: Option<Instant>,
}

/// Their messages stay with the broker meanwhile.
#[derive(Default)]
pub(super) struct Offers {
    pending: VecDeque<Pending>,
    /// How many of the first do not count for the prefetch limit.
    exempt: usize,
    /// How that number has changed in each queue.
    changes: Vec<(Arc<str>, isize)>,
}

impl Offers {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn push(&mut self, pending: Pending) {
        self.pending.push_back(pending);
    }

    /// The offers of the next round. They stay until they have a verdict.
    pub(super) fn next_round(&self) -> Vec<Offer> {
        let mut bytes = 0;
        let fits = |offer: &&Offer| {
            let is_first = bytes == 0;
            bytes += offer.message.len();
            is_first || bytes <= MAX_BYTES
        };
        self.pending.iter().take(MAX_COUNT).map(|one| &one.offer).take_while(fits).cloned().collect()
    }

    pub(super) fn pop(&mut self) -> Option<Pending> {
        let pending = self.pending.pop_front()?;
        if self.exempt > 0 {
            self.exempt -= 1;
            self.note(pending.request.info.origin.queue.clone(), -1);
        }
        Some(pending)
    }

    /// Makes room for other deliveries, until so many requests are exempt.
    pub(super) fn exempt_up_to(&mut self, most: usize) {
        while let Some(one) = self.pending.get(self.exempt).filter(|_| self.exempt < most) {
            self.exempt += 1;
            self.note(one.request.info.origin.queue.clone(), 1);
        }
    }

    pub(super) fn exempt(&self) -> usize {
        self.exempt
    }

    pub(super) fn take_changes(&mut self) -> Vec<(Arc<str>, isize)> {
        std::mem::take(&mut self.changes)
    }

    fn note(&mut self, queue: Arc<str>, change: isize) {
        match self.changes.last_mut() {
            Some((last, changes)) if Arc::ptr_eq(last, &queue) => *changes += change,
            _ => self.changes.push((queue, change)),
        }
    }
}
