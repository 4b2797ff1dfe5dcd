//! What `celeriac redis doctor` has found, and the repairs that it proposes.
//!
//! An *owner* is a celeriac connection that is registered in Redis, sends heartbeats, and may hold leases.

use std::time::Duration;

/// How many findings, owners or queues are kept of a kind.
pub(super) const MAX_ENTRIES: usize = 10_000;

#[derive(Debug, Clone, Default)]
pub struct Report {
    pub server: Server,
    /// Whether nobody else is connected to this database.
    pub alone: bool,
    /// All queues that are declared or have messages, by name.
    pub queues: Vec<QueueState>,
    pub holders: Vec<Holder>,
    /// For each exchange the number of its bindings, and how many of them belong to transient queues of Python
    /// workers and clients.
    pub bindings: Vec<(String, u64, u64)>,
    pub findings: Vec<Finding>,
    /// Whether there was more than a report keeps.
    pub is_partial: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Server {
    pub version: String,
    /// The memory that it uses, in bytes.
    pub used_memory: u64,
    /// `maxmemory-policy`.
    pub policy: String,
    /// Whether it has an append-only file.
    pub has_aof: bool,
}

#[derive(Debug, Clone)]
pub struct QueueState {
    pub name: String,
    /// Each priority with the length of its list, in the order of service; `None` where the key is not a list.
    pub lengths: Vec<(u8, Option<u64>)>,
    /// How many celeriac sessions consume it.
    pub consumers: u64,
}

/// Who holds messages.
#[derive(Debug, Clone)]
pub struct Holder {
    /// The name of a celeriac connection; `None` for all Python workers together.
    pub owner: Option<String>,
    pub life: Life,
    pub held: u64,
    /// How long ago the oldest lease was taken or renewed.
    pub oldest: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Life {
    /// It sends heartbeats.
    Alive,
    /// Its heartbeats have stopped.
    Dead,
    /// It is a Python worker, which sends Redis no heartbeats, or it sends them under another user's key prefix.
    Unknown,
}

#[derive(Debug, Clone)]
pub struct Finding {
    /// A description in one line.
    pub text: String,
    /// The repair, if there is a certain one.
    pub remedy: Option<Repair>,
}

/// A repair that certainly harms nobody.
#[derive(Debug, Clone)]
pub enum Repair {
    /// Requeue the messages of a dead owner and unregister it, unless it has sent a heartbeat since `last_seen`.
    ReapOwner { owner: String, last_seen: String },
    /// Requeue the leases of an owner that is not registered.
    RequeueLeases(String),
    /// Delete the exclusive and auto-delete queues of an owner that is not registered.
    RemoveOwner(String),
    /// Delete a queue whose owner is gone, or its dead consumers.
    CleanQueue(String),
    /// Delete the bindings of a queue that does not exist.
    DeleteBindingsOfQueue(String),
    /// Return the messages that had left this queue for a worker, which died before it could lease them.
    EmptyHandover(String),
    /// Add these leases to kombu's `unacked_index`. Without a time there, nobody ever requeues them.
    IndexLeases(Vec<String>),
    /// Delete members of an exchange's binding table.
    DeleteBindings { exchange: String, members: Vec<String> },
}

impl Report {
    pub(super) fn add(&mut self, text: impl Into<String>, remedy: Option<Repair>) {
        if self.findings.len() >= MAX_ENTRIES {
            self.is_partial = true;
            return;
        }
        self.findings.push(Finding { text: text.into(), remedy });
    }
}
