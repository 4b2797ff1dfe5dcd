//! A task message on its way through the worker.
//!
//! A delivery is read ([`read`]), its details become a shared [`RequestInfo`], and the [`Request`] owns the
//! right to settle it. The [`HeldRequests`] list all that the worker holds, for remote control.
//!
//! All executors begin a task by `start.rs`. `ending.rs` decides how it ends, and `settle.rs` carries that out.

mod announcement;
mod committer;
mod deaths;
mod delivery;
mod ending;
mod ends;
mod handover;
mod headers;
mod held;
mod info;
mod invalid;
mod policy;
mod progress;
mod returned;
pub(crate) mod revokes;
mod settle;
mod start;
mod starts;
mod task_entry;

use std::sync::Arc;

pub(crate) use self::announcement::Announced;
pub use self::committer::Committer;
pub(crate) use self::committer::{Committers, IsShared};
pub(crate) use self::deaths::{condemn, dead_letter_reason, is_redelivered, with_deaths};
pub(crate) use self::delivery::{is_plainly_valid, read};
pub use self::ending::{Outcome, Settlement};
pub(crate) use self::handover::Handovers;
pub use self::headers::RETRY_OF;
pub(crate) use self::headers::{
    HANDOVERS, QUEUE_COUNTS, UNKNOWN_SINCE, delivery_count, forget_delay, forget_deliveries,
    forget_queue_counts, is_original,
};
pub(crate) use self::held::{HeldRequests, Listing, Recognized, Unregistered};
pub use self::info::{Origin, RequestInfo};
pub(crate) use self::info::{SendEvent, label, reply_to};
pub(crate) use self::invalid::{log_invalid, log_unregistered};
pub(crate) use self::policy::CallPolicy;
pub(crate) use self::progress::{End, Termination};
pub use self::progress::{Progress, Stage};
pub use self::start::Start;
pub(crate) use self::starts::Started;
pub(crate) use self::task_entry::TaskEntries;
pub use self::task_entry::TaskEntry;
use crate::acks::AckHandle;

/// A task that was received and has not ended. If it is dropped before it is settled, its delivery goes back
/// to its queue.
pub struct Request {
    /// The details, shared with remote control.
    pub info: Arc<RequestInfo>,
    pub(crate) ack: AckHandle,
    pub(crate) listing: Listing,
    committer: Option<Arc<Committer>>,
}

impl Request {
    pub(crate) fn new(info: Arc<RequestInfo>, ack: AckHandle, listing: Listing) -> Box<Self> {
        Box::new(Request { info, ack, listing, committer: None })
    }

    /// What commits its end, once it has started, if the broker's database has the results too.
    pub fn committer(&self) -> Option<&Arc<Committer>> {
        self.committer.as_ref()
    }

    /// Whether its end is not committed, because its message has to run again or the worker ends.
    pub(crate) fn is_end_dropped(&self) -> bool {
        self.committer().is_some_and(|committer| committer.is_dropped())
    }

    /// Whether its connection is lost: the broker delivers the message again, whatever is settled here.
    pub fn is_void(&self) -> bool {
        self.ack.is_void()
    }

    /// Whether it is a late task from the broker, which is delivered again if the connection is lost.
    /// An early task whose acknowledgement is postponed to its end has `acks_late` too, but does not count.
    pub fn needs_broker(&self) -> bool {
        self.info.policy.acks_late && !self.info.policy.is_ack_postponed && self.ack.is_from_broker()
    }

    /// Keeps its permit, if it has one, for code that outlasts the request.
    pub fn keep_permit(&self) -> Option<Arc<dyn Send + Sync>> {
        self.ack.keep()
    }
}
