//! Describes a *write*, a result or message of a finished task, and sorts its errors by whether a retry can help.

use std::collections::HashSet;
use std::fmt;

use celeriac_protocol::TaskHeaders;

/// Something that the end of a task sends or stores.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    /// What the log calls it.
    pub what: &'static str,
    /// The name of its task.
    pub name: &'a str,
    /// The id of its task.
    pub id: &'a str,
    /// For a message, the name of its queue or of what routes it. `None` for a write to the result store.
    pub queue: Option<&'a str>,
    /// Whether it is retried until it succeeds, even if the settings limit the retries.
    pub retries_forever: bool,
}

impl<'a> Write<'a> {
    pub(crate) fn to_store(what: &'static str, task: &'a TaskHeaders) -> Self {
        Write { what, name: task.name(), id: &task.id, queue: None, retries_forever: false }
    }

    pub(crate) fn to_queue(queue: &'a str, what: &'static str, task: &'a TaskHeaders) -> Self {
        Write { queue: Some(queue), ..Write::to_store(what, task) }
    }

    /// Whether this is a message, and one of the tasks with these ids sends it.
    pub(super) fn is_message_of(&self, ids: &HashSet<String>) -> bool {
        self.queue.is_some() && ids.contains(self.id)
    }
}

impl fmt::Display for Write<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} of {}[{}]", self.what, self.name, self.id)
    }
}

/// Why a write may succeed later.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The server may take no write at all.
    Outage,
    /// The broker has no room for it, but may have some in other queues.
    Full,
}

pub trait WriteError: fmt::Display {
    /// `None` if the write can never succeed.
    fn obstacle(&self) -> Option<Obstacle>;
}

impl WriteError for celeriac_results::Error {
    fn obstacle(&self) -> Option<Obstacle> {
        self.is_recoverable().then_some(Obstacle::Outage)
    }
}

impl WriteError for celeriac_broker::Error {
    fn obstacle(&self) -> Option<Obstacle> {
        let is_full = matches!(self, Self::NotAccepted(_) | Self::Storage(_));
        self.is_recoverable().then_some(if is_full { Obstacle::Full } else { Obstacle::Outage })
    }
}
