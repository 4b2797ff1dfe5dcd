//! The limited requests that the limit store does not have yet, in the order of their arrival.
//!
//! An *offer* asks the store to take one. A *round* is one exchange with the store, which answers each offer with a
//! *verdict*: stored, or why not.

use std::collections::VecDeque;

use celeriac_limits::Offer;
use tokio::time::Instant;

use crate::dispatch::{Machine, State};
use crate::request::Request;

/// The most offers and bytes in one round. A larger message goes alone.
const MAX_COUNT: usize = 256;
const MAX_BYTES: usize = 1 << 20;

pub(super) struct Pending {
    pub request: Box<Request>,
    pub offer: Offer,
    pub since: Instant,
    /// The id of another task that has this call's unique key, if that task's retry is known to wait in the broker.
    /// This call is then a duplicate, although no worker has the other task.
    pub scheduled_holder: Option<String>,
}

impl Pending {
    /// The offer, updated for the time that it has waited here.
    fn current_offer(&self) -> Offer {
        let age = self.since.elapsed().as_secs_f64();
        Offer {
            age,
            expires_in: self.offer.expires_in.map(|seconds| seconds - age),
            // If this worker's lease on the message may have ended, another worker may have stored it already.
            is_redelivered: self.offer.is_redelivered || !self.request.ack.is_claimed(),
            ..self.offer.clone()
        }
    }
}

/// The requests that wait for a verdict. Their messages stay unacknowledged meanwhile.
#[derive(Default)]
pub(super) struct Offers {
    pending: VecDeque<Pending>,
    /// How many requests at the front of `pending` do not count against the prefetch limit.
    exempt: usize,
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
        let fits = |one: &&Pending| {
            let is_first = bytes == 0;
            bytes += one.offer.message.len();
            is_first || bytes <= MAX_BYTES
        };
        self.pending.iter().take(MAX_COUNT).take_while(fits).map(Pending::current_offer).collect()
    }

    /// Takes the first one for its verdict. It counts for the prefetch limit again.
    pub(super) fn pop(&mut self, machine: &mut Machine<Box<Request>>) -> Option<Pending> {
        let mut pending = self.pending.pop_front()?;
        self.exempt = self.exempt.saturating_sub(1);
        machine.shift(&mut pending.request, State::Offered);
        Some(pending)
    }

    /// Exempts the first `most` requests from the prefetch limit, so that other tasks arrive while the store is
    /// unavailable or full.
    pub(super) fn exempt_up_to(&mut self, most: usize, machine: &mut Machine<Box<Request>>) {
        for one in self.pending.iter_mut().take(most).skip(self.exempt) {
            self.exempt += 1;
            machine.shift(&mut one.request, State::Unstored);
        }
    }
}
