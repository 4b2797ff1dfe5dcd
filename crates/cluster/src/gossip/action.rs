//! The inputs of classic gossip, in which every worker hears all others, and the actions that it returns to its
//! *driver*, the code that does the I/O. In an election (`app.control.election`), one winner runs an action.

use celeriac_protocol::{Event, Map, Value};

use crate::elect_event::InvalidField;
use crate::state::{Drift, Worker};

/// Something that happens to this worker.
#[derive(Debug, Clone, PartialEq)]
pub enum Input<'a> {
    /// A worker's event arrived; this worker's own events, too.
    Event {
        /// The routing key of its message: `worker.heartbeat`.
        routing_key: &'a str,
        event: &'a Event,
    },
    /// The time that `Gossip::next_timeout` stated has come.
    Tick,
    /// This worker becomes a candidate in an election.
    Election {
        /// Identifies the election.
        id: String,
        /// The kind of action: `task`.
        topic: String,
        /// What the winner does.
        action: Value,
    },
}

/// Something that the driver has to do.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Report that a worker `joined the party`. As in Celery, each `worker-online` counts.
    Joined(Box<Worker>),
    /// Report that a worker `left`.
    Left(Box<Worker>),
    /// Report that this worker `missed heartbeat from` a worker, which is now forgotten.
    Lost(Box<Worker>),
    /// Warn that a worker's clock differs from ours.
    Drifted(Drift),
    /// Warn that there are more workers than are remembered; once.
    Crowded {
        /// The number of workers that are remembered.
        limit: usize,
    },
    /// Publish an event of the type `kind`.
    Publish {
        kind: &'static str,
        fields: Map,
    },
    /// An election in which we were a candidate is decided, or was before we heard of it.
    Elected {
        /// The election.
        id: String,
        /// The winner, as `HOSTNAME.PID`.
        leader: String,
        /// The topic and the action to run when we are the winner.
        run: Option<(String, Value)>,
    },
    /// An election in which we were a candidate was not decided within a minute, or had to make room for newer ones.
    Expired(String),
    Refused(GossipError),
}

/// An event or a request about an election that cannot be used; nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GossipError {
    /// An event of an election is invalid.
    #[error(transparent)]
    Field(#[from] InvalidField),
    #[error("an election id has {0} bytes; the limit is 1024")]
    LongId(usize),
    /// This worker is a candidate in too many undecided elections.
    #[error("this worker is already a candidate in 100 elections")]
    TooManyElections,
}
