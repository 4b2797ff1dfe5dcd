//! What the tasks, the broker and the result store have seen. Calls and processes go by their numbers.

use std::sync::Mutex;

use celeriac_protocol::Message;

use super::plan::{Hit, Time};
use super::system;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Event {
    Sent {
        call: usize,
    },
    /// The broker has taken a message of this call from a worker.
    Published {
        process: usize,
        call: usize,
    },
    Delivered {
        process: usize,
        call: usize,
    },
    Started {
        process: usize,
        call: usize,
        retries: u32,
        run: usize,
    },
    Ended {
        run: usize,
    },
    Stored {
        call: usize,
        result: Stored,
    },
    Spawned {
        process: usize,
        slots: usize,
    },
    Hit {
        process: usize,
        hit: Hit,
    },
    /// The broker has closed the connections of a silent process, which does not know that yet.
    TimedOut {
        process: usize,
    },
    /// Its stall is over.
    Resumed {
        process: usize,
    },
    BrokerForgot,
    /// The broker has taken the revoke of this call.
    Revoked {
        call: usize,
    },
    /// Messages wait in the queue, which is looked at once a second.
    Backlog,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Stored {
    Success,
    OwnFailure,
    /// The broker has not taken its retry or its next step.
    Unsent,
    WorkerLost,
    OtherFailure,
    Revoked,
}

static EVENTS: Mutex<Vec<(Time, Event)>> = Mutex::new(Vec::new());

pub fn note(event: Event) {
    println!("{:>6} {event:?}", system::now());
    EVENTS.lock().unwrap().push((system::now(), event));
}

pub fn read() -> Vec<(Time, Event)> {
    EVENTS.lock().unwrap().clone()
}

/// A worker skips a second run only if the id looks like a random UUID.
const ID_PREFIX: &str = "5f0c9a1e-7b3d-4c62-9e48-";

pub fn id_of(call: usize) -> String {
    format!("{ID_PREFIX}{call:012}")
}

pub fn call_of(id: &str) -> Option<usize> {
    id.strip_prefix(ID_PREFIX)?.parse().ok()
}

pub fn call_in(message: &Message) -> Option<usize> {
    call_of(message.headers.get("id")?.as_str()?)
}
