//! The messages of celeriac's gossip, on an exchange of their own. The leader keeps the *roster*, the list of members,
//! and a *term* is the numbered time in which one worker leads. *Revocations* are revoked task ids. They are sorted
//! into *buckets* by their hash, so that two workers exchange only the buckets whose *digests*, or hashes, differ.
//!
//! A message is one JSON dict whose `type` is the first word of the table. Node ids and digests are 16
//! hexadecimal digits.
//!
//! | message | routing key | from → to | content |
//! |---|---|---|---|
//! | `beat` | `all.beat`; `node.<id>` as an answer | leader → all | leader, term, version, size and digest of the roster, watchers |
//! | `change` | `all.change` | leader → all | members that joined, left and were lost, in order, and the version that this leads to |
//! | `snapshot` | `node.<id>`; `all.change` when many ask | leader → the worker that asked | the roster and the last departures |
//! | `snapshot` | `node.<id>` | a leader that steps down → its rival | the same |
//! | `ask` | `node.<id>` | any → leader | request for a snapshot |
//! | `probe` | `lead`, mandatory | any → leader | question whether there is a leader; the answer is a beat |
//! | `probe` | `node.<id>`, then `all.change` | follower → itself, then all | roll call: a request for signs of life when a beat is overdue; followers answer with `ask` |
//! | `probe` | `all.change` | starting worker → all | notice that the sender broadcasts Celery's `hello`, so that other starting workers need not |
//! | `compare` | `node.<id>`; `lead`, `watchers` at the start | any → leader, a watcher, or else any member | digests of the sender's revocations, by bucket |
//! | `revokes` | `node.<id>` | any → the worker that asked | the revocations of buckets that differ, in pages |
//! | `delta` | `node.<id>`, `lead`; `all.change` | any → leader; leader → all | revocations that the receiver did not know |
//! | `stand` | `lead` | candidate → leader | a candidacy |
//! | `elected` | `all.change`; `node.<id>` as an answer | leader → all | the winner of an election |
//!
//! Routing keys contain random node ids and never hostnames. A worker's queue has a single binding for everything that
//! is for all ([`ALL`]), because bindings are slow to make for a broker on which a thousand workers start.

use std::sync::Arc;

use celeriac_protocol::codec::Accept;

use super::member::{Departure, Member, MemberChange};
use crate::node_id::NodeId;

mod decode;
mod encode;

/// How bodies from the cluster's exchange are decoded: up to 8 MiB, also when they are compressed.
pub fn accept() -> Accept {
    let mut accept = Accept::default();
    accept.max_size = 8 << 20;
    accept
}

/// The binding key for all messages to all workers.
pub const ALL: &str = "all.*";

/// A routing key of the cluster's exchange. Each has one group of readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Key {
    /// Beats, to all workers.
    Beat,
    /// Everything else for all workers.
    Change,
    Lead,
    Watchers,
    Node(NodeId),
}

impl std::fmt::Display for Key {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Key::Beat => formatter.write_str("all.beat"),
            Key::Change => formatter.write_str("all.change"),
            Key::Lead => formatter.write_str("lead"),
            Key::Watchers => formatter.write_str("watchers"),
            Key::Node(node) => write!(formatter, "node.{node}"),
        }
    }
}

/// One message. The variants are named after the `type` that is sent. A field `node` is the sender, `version` is that
/// of its roster, and `clock` is a logical clock.
#[derive(Debug, Clone, PartialEq)]
pub enum Message {
    Beat(Beat),
    Change(Change),
    Snapshot(Snapshot),
    /// A request for a [`Snapshot`], or the answer to a roll call.
    Ask {
        node: NodeId,
    },
    /// The question whether there is a leader. Sent to all, it is a roll call.
    Probe {
        node: NodeId,
    },
    Compare(Compare),
    Revokes(Revokes),
    /// Revocations that may be new to the receiver.
    Delta {
        /// Task ids, each with its age in seconds.
        ids: Vec<(String, f64)>,
    },
    Stand(Stand),
    Elected(Elected),
}

/// The leader's heartbeat to the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Beat {
    pub node: NodeId,
    pub hostname: Arc<str>,
    pub term: u64,
    /// The number of this node's beats, this one included.
    pub seq: u64,
    /// Seconds between its beats.
    pub interval: f64,
    pub version: u64,
    /// The number of members in its roster.
    pub size: usize,
    /// The roster's digest, see [`Roster::digest`](crate::membership::roster::Roster::digest).
    pub digest: u64,
    /// The watchers: the leader, then those that replace it, in order.
    pub watchers: Vec<NodeId>,
    /// Whether the leader has listened for long enough to know all members.
    pub sure: bool,
    /// The digest of its revocations.
    pub revoked: u64,
    pub clock: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    pub node: NodeId,
    pub term: u64,
    /// The version of the roster after all steps. Each raises it by one.
    pub version: u64,
    /// The changes in their order; never empty.
    pub steps: Vec<MemberChange>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Snapshot {
    /// The leader, or the one that has just stepped down.
    pub node: NodeId,
    pub term: u64,
    pub version: u64,
    /// The members in the order of their joining.
    pub members: Vec<Arc<Member>>,
    /// The last departures, oldest first, each with the version that it led to.
    pub departures: Vec<(u64, Departure)>,
}

/// A comparison of the sender's revocations with the receiver's.
#[derive(Debug, Clone, PartialEq)]
pub struct Compare {
    pub node: NodeId,
    /// Whether the sender is starting. The leader then also sends it a beat, so that it knows who leads.
    pub starts: bool,
    /// The digest of each of the [`BUCKETS`](crate::membership::limits::BUCKETS) buckets.
    pub buckets: Vec<u64>,
    pub clock: u64,
}

/// The answer to [`Compare`]: all revocations of the buckets that differ, in one or more such messages, or *pages*.
#[derive(Debug, Clone, PartialEq)]
pub struct Revokes {
    /// The buckets that differ. All pages of an answer state the same.
    pub buckets: Vec<usize>,
    /// Task ids, each with its age in seconds; at most [`PAGE`](crate::membership::limits::PAGE).
    pub ids: Vec<(String, f64)>,
    /// Whether this is the last page.
    pub last: bool,
    /// Whether the cluster has members that do not listen to this exchange: Python's workers, and celeriac's
    /// with classic gossip or without gossip.
    pub strangers: bool,
    /// The logical clock of the worker that answers.
    pub clock: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Stand {
    pub node: NodeId,
    /// The election.
    pub id: String,
    pub topic: String,
    /// The candidate's logical clock when it became one. The lowest wins.
    pub clock: u64,
    /// `HOSTNAME.PID`, which breaks ties.
    pub name: String,
    /// Whether the candidate took part in an earlier, decided election with this id.
    pub again: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Elected {
    /// The leader of the cluster, which has decided the election.
    pub node: NodeId,
    /// The election.
    pub id: String,
    /// The winner: `HOSTNAME.PID`.
    pub leader: String,
    /// The cluster leader's logical clock at the decision.
    pub clock: u64,
}

/// A body that is no valid message; nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    #[error("a cluster message must be a dict, not {0}")]
    NoDict(&'static str),
    /// Its type is unknown, perhaps because a later version sent it.
    #[error("a cluster message of an unknown type")]
    Unknown,
    /// A field is absent, has another type, or is out of its bounds.
    #[error("{kind} has a missing or invalid {field}")]
    Field {
        /// The message's type.
        kind: &'static str,
        field: &'static str,
    },
}

/// Messages about more members than this are compressed.
const LARGE: usize = 50;

impl Message {
    /// The `type` that is sent.
    pub fn kind(&self) -> &'static str {
        match self {
            Message::Beat(_) => "beat",
            Message::Change(_) => "change",
            Message::Snapshot(_) => "snapshot",
            Message::Ask { .. } => "ask",
            Message::Probe { .. } => "probe",
            Message::Compare(_) => "compare",
            Message::Revokes(_) => "revokes",
            Message::Delta { .. } => "delta",
            Message::Stand(_) => "stand",
            Message::Elected(_) => "elected",
        }
    }

    /// Whether it is worth compressing: it describes many members, and goes to as many.
    pub fn is_large(&self) -> bool {
        match self {
            Message::Snapshot(snapshot) => snapshot.members.len() > LARGE,
            Message::Change(change) => change.steps.len() > LARGE,
            _ => false,
        }
    }
}
