//! The inputs of the membership protocol, and the actions that it returns to its *driver*, the code that does the I/O.
//! The leader keeps the *roster*, the list of members, and broadcasts a periodic *beat*. A worker's *mailbox* is its
//! own queue on the exchange of this protocol.

use std::sync::Arc;

use celeriac_protocol::{Event, Map, Value};

use super::error::MembershipError;
use super::member::Member;
use super::message::{Beat, Key, Message};
use crate::state::Drift;

/// Something that happens to this worker.
#[derive(Debug, Clone, PartialEq)]
pub enum Input<'a> {
    /// The mailbox is open: at the start, and again after each loss of the connection. Carries the last beat
    /// that was received before, if any.
    Connected(Option<&'a Beat>),
    /// The subscription to the events of all workers is active, as [`Action::Listen`] requested.
    Listening,
    /// A worker's event arrived; this worker's own events, too.
    Event(&'a Event),
    /// A message arrived from the cluster's exchange.
    Message(&'a Message),
    /// A mandatory message had no receiver.
    Returned,
    /// A mandatory message had a receiver: the broker accepted it.
    Accepted,
    /// The broker accepts messages again, after one had waited for more than a second.
    Unblocked,
    /// The time that `Membership::next_timeout` stated has come.
    Tick,
    /// This worker becomes a candidate in an election.
    Election {
        id: String,
        /// The kind of action: `task`.
        topic: String,
        /// What the winner does.
        action: Value,
    },
    /// This worker stops or reconnects. This is the last input of a connection.
    Leaving,
}

/// Something that the driver has to do.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Report that a worker `joined the party`.
    Joined(Arc<Member>),
    /// Report that a worker `left`.
    Left(Arc<Member>),
    /// Report that this worker `missed heartbeat from` a worker.
    Lost(Arc<Member>),
    /// Warn that a worker's clock differs from ours.
    Drifted(Drift),
    /// Warn that two workers have the same hostname; once for each hostname.
    Twins(Arc<str>),
    /// Warn that there are more workers than a roster can have; once.
    Crowded {
        /// The number of members that it can have.
        limit: usize,
    },
    /// Ask all workers for their revocations with Celery's `hello`, because some do not compare theirs with
    /// the leader's.
    Greet,
    /// Report who leads from now on.
    Follows {
        /// The leader's hostname; ours when we lead.
        lead: Arc<str>,
        /// Its term: a number that rises with each new leader.
        term: u64,
    },
    /// Keep exactly these subscriptions beside the worker's own mailbox.
    Listen(Subscriptions),
    /// Publish a message. When it is mandatory, answer with [`Input::Returned`] or [`Input::Accepted`].
    Send {
        key: Key,
        message: Arc<Message>,
        /// Whether the broker has to return it when nobody receives it.
        mandatory: bool,
    },
    /// Publish an event. In elections, the leader acknowledges Python's candidates in the names of other workers.
    Publish {
        /// The hostname that the event carries.
        hostname: Arc<str>,
        /// The process id that it carries.
        pid: Option<i64>,
        /// The clock that it carries; `None` for the next value of our own logical clock.
        clock: Option<u64>,
        /// The event's type.
        kind: &'static str,
        fields: Map,
    },
    /// Publish our `worker-online` again, because the others believe that we are gone.
    Announce,
    /// An election in which we were a candidate is decided, or was before we heard of it.
    Elected {
        id: String,
        /// The winner, as `HOSTNAME.PID`.
        leader: String,
        /// The topic and the action to run when we are the winner.
        run: Option<(String, Value)>,
    },
    /// An election in which we were a candidate was not decided within a minute, or had to make room for
    /// newer ones.
    Expired(String),
    /// Count something that was ignored.
    Ignored(MembershipError),
}

impl Action {
    /// Publishes a message that nobody needs to receive.
    pub(super) fn send(key: Key, message: Message) -> Self {
        Action::Send { key, message: Arc::new(message), mandatory: false }
    }
}

/// What a worker consumes beside its own mailbox. Each subscription has a queue of its own, which vanishes when it
/// is no longer consumed, so that nothing has to be unbound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Subscriptions {
    /// The events `worker.#` of all workers.
    pub events: bool,
    /// The routing key `watchers`, by which a worker reaches all watchers.
    pub watchers: bool,
    /// The routing key `lead`, by which a worker reaches whoever leads.
    pub lead: bool,
}
