//! The leader's choice of watchers from the *roster*, its list of members.

use crate::membership::config::Config;
use crate::membership::limits::MAX_WATCHERS;
use crate::membership::members::Members;
use crate::membership::roster::Roster;
use crate::node_id::NodeId;

/// Seconds for which a new leader hears the members before it names watchers. Otherwise it could name one
/// that died with its predecessor.
const OBSERVATION: f64 = 3.0;

/// The workers that listen to all heartbeats beside the leader. The first one replaces it when it stops.
#[derive(Debug)]
pub(super) struct Watchers {
    leader: NodeId,
    nodes: Vec<NodeId>,
    limit: usize,
    /// When the leader has heard the members for long enough to name watchers.
    ready: f64,
}

impl Watchers {
    pub(super) fn new(leader: &Config, ready: f64) -> Self {
        let limit = leader.watchers.clamp(1, MAX_WATCHERS) - 1;
        Watchers { leader: leader.node, nodes: Vec::new(), limit, ready }
    }

    /// Sets when watchers can be named, given the time at which the new leader begins to listen to heartbeats.
    pub(super) fn on_settle(&mut self, listens_from: f64) {
        self.ready = listens_from + OBSERVATION;
    }

    /// Names members that were heard lately as watchers, up to the limit. Returns whether there are new ones.
    ///
    /// The roster is in the order of joining, and a deploy stops members of one age together. So the choice starts half
    /// the roster away from the leader.
    pub(super) fn choose(&mut self, members: &Members, now: f64) -> bool {
        if now < self.ready || self.nodes.len() >= self.limit {
            return false;
        }
        let alive = members.roster.iter().filter(|member| members.detector.was_heard_lately(member, now));
        let mut nodes: Vec<_> = alive.filter_map(|member| member.node).collect();
        let own = members.roster.iter().filter_map(|member| member.node).position(|node| node == self.leader);
        let first = (own.unwrap_or(0) + nodes.len() / 2).checked_rem(nodes.len());
        nodes.rotate_left(first.unwrap_or(0));
        nodes.retain(|node| *node != self.leader && !self.nodes.contains(node));
        nodes.truncate(self.limit - self.nodes.len());
        self.nodes.extend(&nodes);
        !nodes.is_empty()
    }

    /// Removes those that are no members any more. Returns whether there were any.
    pub(super) fn remove_gone(&mut self, roster: &Roster) -> bool {
        let before = self.nodes.len();
        self.nodes.retain(|node| roster.hostname(*node).is_some());
        self.nodes.len() < before
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied()
    }
}
