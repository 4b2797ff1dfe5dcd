//! What a worker knows about a state that it stores.

use std::time::Instant;

use celeriac_protocol::TaskHeaders;

/// The address for the reply to a call: `reply_to` and `correlation_id` of its task message.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplyTo {
    /// A queue; empty if the caller did not name one.
    pub queue: String,
    /// The id under which the caller knows the task.
    pub correlation_id: String,
}

/// What a worker knows about a state that it stores.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Report<'a> {
    /// Those of the task's message.
    pub headers: &'a TaskHeaders,
    /// The address of its caller.
    pub reply_to: &'a ReplyTo,
    /// What happens if the store is unavailable.
    pub in_outage: InOutage,
    /// When the run began, if it is that of the message's first delivery. An older success is that of an earlier call with
    /// the same id.
    pub first_run: Option<Instant>,
}

/// What becomes of a state while the store is unavailable.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum InOutage {
    /// The caller gets an error, as from [`store`](crate::ResultStore::store).
    Fails,
    /// It is stored later, as by [`hold`](crate::ResultStore::hold).
    IsHeld,
    /// It is held only if the caller need not wait for that.
    IsHeldInMemory,
}

impl<'a> Report<'a> {
    /// The report of a task whose message is `settled`, or can still return to its queue.
    pub fn new(headers: &'a TaskHeaders, reply_to: &'a ReplyTo, settled: bool) -> Self {
        let in_outage = if settled { InOutage::IsHeld } else { InOutage::Fails };
        Report { headers, reply_to, in_outage, first_run: None }
    }
}
