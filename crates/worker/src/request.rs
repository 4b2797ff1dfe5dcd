//! A task message on its way through the worker.
//!
//! A delivery is read ([`read`]), its details become a shared [`RequestInfo`], and the [`Request`] owns the
//! right to settle it. The [`HeldRequests`] list all that the worker holds, for remote control.
//! `revokes` says whether a request may still run.

mod announcement;
mod deaths;
mod delivery;
mod ends;
mod handover;
mod held;
mod info;
mod invalid;
mod policy;
mod progress;
mod returned;
pub(crate) mod revokes;
mod task_entry;

use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) use self::announcement::Announced;
pub(crate) use self::deaths::{condemn, dead_letter_reason, with_deaths};
pub(crate) use self::delivery::{forget_delay, read};
pub(crate) use self::handover::Handovers;
pub(crate) use self::held::{HeldRequests, Listing, Recognized};
pub use self::info::{Origin, RequestInfo};
pub(crate) use self::info::{SendEvent, label, reply_to};
pub(crate) use self::invalid::{log_invalid, log_unregistered};
pub use self::policy::Policy;
pub(crate) use self::progress::{End, Termination};
pub use self::progress::{Progress, Stage};
pub(crate) use self::task_entry::TaskEntries;
pub use self::task_entry::TaskEntry;
use crate::acks::AckHandle;

/// A task that was received and has not ended. If it is dropped before it is settled, its delivery goes back
/// to its queue.
pub struct Request {
    /// The details, shared with remote control.
    pub info: Arc<RequestInfo>,
    /// The old name of [`info`](Self::info).
    #[deprecated(note = "renamed to info")]
    pub facts: Arc<RequestInfo>,
    /// The right to settle the delivery.
    pub(crate) ack: AckHandle,
    /// The entry in the list of held requests.
    pub(crate) listing: Listing,
}

impl Request {
    pub(crate) fn new(info: Arc<RequestInfo>, ack: AckHandle, listing: Listing) -> Box<Self> {
        #[allow(deprecated)]
        Box::new(Request { facts: info.clone(), info, ack, listing })
    }

    /// Whether its connection is lost: the broker delivers the message again, whatever is settled here.
    pub fn is_void(&self) -> bool {
        self.ack.is_void()
    }

    /// Whether no other worker can have its message. An executor drops any other request instead of starting it.
    #[doc(hidden)]
    pub fn may_start(&self) -> bool {
        self.ack.is_claimed()
    }

    /// Whether it is acknowledged late, and comes again after the loss of the broker.
    #[doc(hidden)]
    pub fn needs_broker(&self) -> bool {
        self.info.policy.acks_late && !self.info.policy.is_ack_postponed && self.ack.is_from_broker()
    }

    /// Keeps its permit, if it has one, for code that outlasts the request.
    #[doc(hidden)]
    pub fn keep_permit(&self) -> Option<Arc<dyn Send + Sync>> {
        self.ack.keep()
    }

    /// Acknowledges its delivery.
    pub fn ack(&mut self) {
        self.note_ack();
        self.ack.ack();
    }

    /// Acknowledges its delivery, and sends that at once.
    pub fn ack_now(&mut self) {
        self.note_ack();
        self.ack.ack_now();
    }

    /// Waits until its acknowledgement has left for the broker, or for a second.
    #[doc(hidden)]
    pub fn until_ack_is_sent(&self) -> impl Future<Output = ()> + use<> {
        self.ack.until_sent()
    }

    /// Says that its message comes again like a new one. That is neither an end nor a sign of a death.
    pub(crate) fn forget(&mut self) {
        self.info.progress.acknowledged.store(true, Ordering::Relaxed);
        self.listing.is_moved = true;
    }

    /// Acknowledges its delivery after a copy of the message was sent. Its task has not run to its end, so this
    /// acknowledgement is not added to the history.
    pub(crate) fn ack_for_copy(&mut self) {
        self.info.progress.acknowledged.store(true, Ordering::Relaxed);
        self.listing.is_moved = self.info.progress.started().is_none();
        self.ack();
        if let Some(mut second) = self.info.redelivered.settle() {
            second.ack();
        }
    }

    /// Further deliveries of its message are decided when the listing ends.
    fn note_ack(&mut self) {
        if !self.info.progress.acknowledged.swap(true, Ordering::Relaxed) {
            self.listing.acknowledgement = Some(self.ack.leave_in_doubt());
        }
    }

    /// Returns its delivery to the queue, or rejects it, which sends it to a dead-letter exchange if there is
    /// one. Returns false if it was settled before.
    pub fn refuse(&mut self, requeue: bool) -> bool {
        let first = !self.info.progress.acknowledged.swap(true, Ordering::Relaxed);
        if first && requeue {
            self.listing.returned();
        }
        self.ack.refuse(requeue);
        if first && let Some(mut ack) = self.info.redelivered.settle() {
            ack.refuse(requeue);
        }
        first
    }
}
