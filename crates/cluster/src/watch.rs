//! The names that [`membership`] and its items had in version 0.1.0.

use crate::NodeId;
use crate::membership::{self, Membership, Roster, Status};
pub use crate::membership::{Action, Config, Input, Time};

/// The old name of [`Membership`].
#[deprecated(note = "renamed to membership::Membership")]
pub type Watch = Membership;

/// The old name of [`membership::Subscriptions`].
#[deprecated(note = "renamed to membership::Subscriptions")]
pub type Ears = membership::Subscriptions;

/// The old name of [`Status`].
#[deprecated(note = "renamed to membership::Status")]
pub type Standing = Status;

/// The old name of [`membership::MembershipError`].
#[deprecated(note = "renamed to membership::MembershipError")]
pub type WatchError = membership::MembershipError;

/// The old place of the messages between workers.
pub mod message {
    pub use crate::NodeId;
    pub use crate::membership::limits::{
        BUCKETS, MAX_COUNT, MAX_DEPARTURES, MAX_HOSTNAME, MAX_MEMBERS, MAX_WATCHERS, PAGE,
    };
    pub use crate::membership::message::*;
    pub use crate::membership::{Departure, Reason};

    /// The old name of [`MemberChange`](crate::membership::MemberChange).
    #[deprecated(note = "renamed to membership::MemberChange")]
    pub type Happening = crate::membership::MemberChange;
}

/// The old place of the list of members.
pub mod roster {
    pub use crate::membership::{Member, Roster};
}

/// The old name of [`membership::revocations`].
pub mod revokes {
    use celeriac_protocol::Revoked;

    use crate::membership::message::{Compare, Message};
    use crate::membership::revocations;

    /// The old name of [`revocations::Reconciliation`].
    #[deprecated(note = "renamed to membership::revocations::Reconciliation")]
    pub type Exchange = revocations::Reconciliation;

    /// The hash of each bucket of revoked ids.
    #[deprecated(note = "Membership compares revoked ids itself")]
    pub fn buckets(revoked: &Revoked, now: f64) -> Vec<u64> {
        revocations::buckets(revoked, now)
    }

    /// The hash of all buckets.
    #[deprecated(note = "Membership compares revoked ids itself")]
    pub fn digest(buckets: &[u64]) -> u64 {
        revocations::digest(buckets)
    }

    /// The answer to a comparison.
    #[deprecated(note = "Membership compares revoked ids itself")]
    pub fn answer(compare: &Compare, revoked: &Revoked, classic: bool, clock: u64, now: f64) -> Vec<Message> {
        revocations::answer(compare, revoked, classic, clock, now)
    }

    /// Adds the revoked ids of another worker, and returns those that are new.
    #[deprecated(note = "Membership compares revoked ids itself")]
    pub fn merge(ids: &[(String, f64)], revoked: &mut Revoked, now: f64) -> Vec<(String, f64)> {
        revocations::merge(ids, revoked, now)
    }
}

impl Membership {
    /// The old name of [`status`](Self::status).
    #[deprecated(note = "renamed to status")]
    pub fn standing(&self) -> Status {
        self.status()
    }

    /// The old name of [`needs_snapshot`](Self::needs_snapshot).
    #[deprecated(note = "renamed to needs_snapshot")]
    pub fn reads(&self, node: NodeId, term: u64, version: u64) -> bool {
        self.needs_snapshot(node, term, version)
    }
}

impl Roster {
    /// The old name of [`has_classic_members`](Self::has_classic_members).
    #[deprecated(note = "renamed to has_classic_members")]
    pub fn has_strangers(&self) -> bool {
        self.has_classic_members()
    }
}
