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
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Report<'a> {
    /// The headers of the task's message.
    pub headers: &'a TaskHeaders,
    /// The address of its caller.
    pub reply_to: &'a ReplyTo,
    /// Whether the write was delayed, for example by an outage of the store. Another worker may have ended the task
    /// meanwhile, so a delayed state replaces a final state only if it is final itself.
    pub is_delayed: bool,
    /// When the run began; `None` if the message was redelivered. A success that was stored before this time belongs to
    /// an earlier call with the same id, so PostgreSQL's store may replace it.
    pub first_run: Option<Instant>,
}

impl<'a> Report<'a> {
    /// The report of a state that is written without delay.
    pub fn new(headers: &'a TaskHeaders, reply_to: &'a ReplyTo) -> Self {
        Report { headers, reply_to, is_delayed: false, first_run: None }
    }
}
