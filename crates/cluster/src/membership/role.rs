//! Leader or follower. A *term* is the time in which one worker leads, and the *roster* is its list of members.

use std::sync::Arc;

use super::config::Time;
use super::context::LocalNode;
use super::follower::Follower;
use super::leader::Leader;
use super::message::Key;
use super::roster::Roster;
use crate::node_id::NodeId;

/// What a worker is in the current term, with everything that it knows in this role only.
#[derive(Debug)]
pub(super) enum Role {
    Follower(Box<Follower>),
    Leader(Box<Leader>),
}

impl Role {
    pub(super) fn is_leader(&self) -> bool {
        matches!(self, Role::Leader(_))
    }

    /// Whether there is a live leader, this worker included.
    pub(super) fn has_leader(&self, now: Time) -> bool {
        match self {
            Role::Follower(follower) => follower.has_leader(now.steady),
            Role::Leader(_) => true,
        }
    }

    /// Whether this worker leads, and its last periodic broadcast is so recent that no follower seeks another.
    pub(super) fn has_beaten_lately(&self, now: Time) -> bool {
        matches!(self, Role::Leader(leader) if leader.has_beaten_lately(now.steady))
    }

    /// Whether this worker follows a node.
    pub(super) fn is_led_by(&self, node: NodeId) -> bool {
        matches!(self, Role::Follower(follower) if follower.is_led_by(node))
    }

    /// Whether the worker `hostname` leads, and has named this one to replace it.
    pub(super) fn is_successor(&self, hostname: &str, local: &LocalNode) -> bool {
        matches!(self, Role::Follower(follower) if follower.is_successor(hostname, local.id()))
    }

    /// The routing key that reaches the leader.
    pub(super) fn leader_key(&self) -> Key {
        match self {
            Role::Follower(follower) => follower.leader_key(),
            Role::Leader(_) => Key::Lead,
        }
    }

    /// The leader's hostname, and those of all watchers.
    pub(super) fn leader_and_watchers(
        &self,
        roster: &Roster,
        local: &LocalNode,
    ) -> (Option<Arc<str>>, Vec<Arc<str>>) {
        match self {
            Role::Follower(follower) => follower.leader_and_watchers(roster),
            Role::Leader(leader) => (Some(local.hostname.clone()), leader.watcher_names(roster, local)),
        }
    }
}
