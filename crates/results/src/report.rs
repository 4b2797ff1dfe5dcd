//! What a worker knows about a state that it stores.

use std::time::Instant;

use celeriac_protocol::{EncodedBody, TaskHeaders};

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
    /// an earlier call with the same id, so the store of an ORM may replace it.
    pub first_run: Option<Instant>,
    /// The name of the worker.
    pub worker: Option<&'a str>,
    /// The queue that the message has come from.
    pub queue: Option<&'a str>,
    /// The body of the message, if the worker accepts its serializer.
    pub body: Option<&'a EncodedBody>,
}

impl<'a> Report<'a> {
    /// The report of a state that is written without delay.
    pub fn new(headers: &'a TaskHeaders, reply_to: &'a ReplyTo) -> Self {
        Report {
            headers,
            reply_to,
            is_delayed: false,
            first_run: None,
            worker: None,
            queue: None,
            body: None,
        }
    }
}
