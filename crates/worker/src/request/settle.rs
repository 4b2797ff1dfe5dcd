//! Settles the delivery of a request, as `ending.rs` decides. Only the first settlement counts.
//! A request's `listing` (`held.rs`) keeps it in the worker's list. Its drop records the task's end: whether a
//! redelivery may be skipped, and the duration, unless the message has moved on without a run (`is_moved`).

use std::sync::atomic::Ordering;

use super::Request;
use super::ending::{Ending, Outcome, Settlement, ending};
use crate::acks::AckHandle;

impl Request {
    pub fn ack(&mut self) {
        self.settle(Settlement::Ack);
    }

    /// Acknowledges its delivery, and sends that at once.
    pub fn ack_now(&mut self) {
        self.settle(Settlement::AckNow);
    }

    /// Returns its delivery to the queue, or rejects it, which sends it to a dead-letter exchange if there is
    /// one. Returns false if it was settled before.
    pub fn refuse(&mut self, requeue: bool) -> bool {
        self.settle(Settlement::refusal(requeue))
    }

    /// Says that its task has ended, and waits only until its result and messages are written. Other tasks get its slot
    /// and its place in the prefetch count.
    pub fn leave_slot(&mut self) {
        self.ack.leave_slot(&self.info.origin.queue);
    }

    /// Marks the request as settled without telling the broker, because its message comes again like a new one or is
    /// given up. Its drop then counts neither as a task's end nor as a return.
    pub(crate) fn forget(&mut self) {
        self.info.progress.acknowledged.store(true, Ordering::Relaxed);
        self.listing.is_moved = true;
    }

    /// Acknowledges its delivery after a copy of the message was sent, and also a second delivery that waits for this
    /// run. The task has not run to its end, so the worker does not remember the message as one to skip.
    pub(crate) fn ack_for_copy(&mut self) {
        self.info.progress.acknowledged.store(true, Ordering::Relaxed);
        self.listing.is_moved = self.info.progress.started().is_none();
        self.ack();
        if let Some(mut second) = self.info.redelivered.settle() {
            second.ack();
        }
    }

    pub(crate) fn ending(&self, outcome: Outcome) -> Ending {
        ending(outcome, self.info.policy.ack_mode())
    }

    /// Returns false if it was settled before.
    pub(crate) fn settle(&mut self, settlement: Settlement) -> bool {
        let settlement = if self.is_end_dropped() { Settlement::PutBack } else { settlement };
        let is_first = !self.info.progress.acknowledged.swap(true, Ordering::Relaxed);
        match settlement {
            Settlement::Ack | Settlement::AckNow => {
                // Whether a redelivery may be skipped is known only at the task's end, so that is left open.
                if is_first {
                    self.listing.acknowledgement = Some(self.ack.leave_open());
                }
                if settlement == Settlement::AckNow {
                    self.ack.ack_now()
                } else {
                    self.ack.ack()
                }
                // Recovery has to learn of an early task now, because the broker no longer has its message.
                if is_first && !self.info.policy.acks_late {
                    self.listing.requests.starts.add(&self.info, &self.ack);
                }
            }
            Settlement::Requeue | Settlement::PutBack | Settlement::Reject => {
                // `PutBack` requeues a task that has not failed, so it does not count towards a delivery limit.
                let requeue = settlement != Settlement::Reject;
                if is_first && requeue {
                    self.listing.returned();
                }
                let refuse = |ack: &mut AckHandle| match settlement {
                    Settlement::PutBack => ack.put_back(),
                    _ => ack.refuse(requeue),
                };
                refuse(&mut self.ack);
                // A second delivery that has waited for this run is settled in the same way.
                if is_first && let Some(mut second) = self.info.redelivered.settle() {
                    refuse(&mut second);
                }
            }
        }
        is_first
    }
}
