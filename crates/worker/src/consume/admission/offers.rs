//! The limited requests that the store does not have yet, in the order of their arrival. `admission.rs` defines the terms.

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
    /// The id of the task that has its unique key, if that task's retry is known to wait in the broker. The call is then a
    /// duplicate, although no worker has the other task.
    pub scheduled_holder: Option<String>,
}

impl Pending {
    fn current_offer(&self) -> Offer {
        let age = self.since.elapsed().as_secs_f64();
        Offer {
            age,
            expires_in: self.offer.expires_in.map(|seconds| seconds - age),
            // Once this worker's lease on the message may have ended, another worker may have stored a later delivery of this message.
            is_redelivered: self.offer.is_redelivered || !self.request.ack.is_claimed(),
            ..self.offer.clone()
        }
    }
}

/// Their messages stay with the broker meanwhile.
#[derive(Default)]
pub(super) struct Offers {
    pending: VecDeque<Pending>,
    /// How many of the first do not count for the prefetch limit.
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

    /// While the store is unavailable or full, makes room for other deliveries, until so many requests are exempt.
    pub(super) fn exempt_up_to(&mut self, most: usize, machine: &mut Machine<Box<Request>>) {
        for one in self.pending.iter_mut().take(most).skip(self.exempt) {
            self.exempt += 1;
            machine.shift(&mut one.request, State::Unstored);
        }
    }
}
