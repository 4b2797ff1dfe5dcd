//! What a `TestApp` records of each message.

use std::time::Duration;

use celeriac_broker::Address;
use celeriac_protocol::codec::{Accept, Foreign, Serializer};
use celeriac_protocol::{Body, EncodedBody, Map, TaskMessage, Value};
use celeriac_worker::Call;
use chrono::{DateTime, Utc};

/// A call that was sent: by the program, by a task, as a step of a workflow, or as a retry.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Sent {
    /// The id of the call.
    pub id: String,
    /// The name of the task.
    pub task: String,
    /// The positional arguments.
    pub args: Vec<Value>,
    /// The keyword arguments.
    pub kwargs: Map,
    /// The queue; `None` if it was sent to an exchange.
    pub queue: Option<String>,
    /// How long after it was sent it is due, by its countdown or its ETA. On the real clock, that is a moment less.
    pub countdown: Option<Duration>,
    /// The priority.
    pub priority: Option<u8>,
    /// The number of retries before this call.
    pub retries: u32,
    /// The headers that the caller has added.
    pub headers: Map,
    /// The serializer, which may have changed the arguments.
    serializer: Option<Serializer>,
}

impl Sent {
    pub(crate) fn new(message: &TaskMessage, address: &Address, now: DateTime<Utc>) -> Self {
        let TaskMessage { headers, properties, body } = message;
        let Body { args, kwargs, .. } = decode(body).unwrap_or_default();
        Sent {
            id: headers.id.clone(),
            task: headers.task.clone(),
            args,
            kwargs,
            queue: address.exchange.is_empty().then(|| address.routing_key.clone()),
            countdown: headers.eta.map(|eta| (eta - now).to_std().unwrap_or_default()),
            priority: properties.priority,
            retries: headers.retries,
            headers: headers.other.clone(),
            serializer: Serializer::from_content_type(&body.content_type),
        }
    }

    /// Whether it has the task and the arguments of a call, as a worker would get them.
    pub(super) fn matches(&self, call: &Call) -> bool {
        let body = Body { args: call.args.clone(), kwargs: call.kwargs.clone(), ..Body::default() };
        let body = self.serializer.and_then(|serializer| decode(&body.encode(serializer, None).ok()?));
        self.task == call.task
            && body.is_some_and(|body| self.args == body.args && self.kwargs == body.kwargs)
    }
}

fn decode(body: &EncodedBody) -> Option<Body> {
    body.decode(&Accept::new([&body.content_type]).ok()?.with_foreign(Foreign::Dict)).ok()
}
