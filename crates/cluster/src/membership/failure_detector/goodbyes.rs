//! The members that have announced that they stop.

use std::sync::Arc;

use celeriac_protocol::Event;

use super::FailureDetector;
use crate::membership::member::{Member, incarnation};
use crate::membership::roster::Roster;

impl FailureDetector {
    /// Handles `worker-offline`. Returns the member that has left; `None` when the event is about an earlier
    /// process, or was sent before the member's newest `worker-online`.
    pub(in crate::membership) fn observe_offline(
        &mut self,
        event: &Event,
        roster: &Roster,
    ) -> Option<Arc<Member>> {
        let member = roster.member(&event.hostname)?.clone();
        let online = self.members.get(event.hostname.as_str()).and_then(|heartbeats| heartbeats.online);
        if incarnation(event) != member.incarnation || online.is_some_and(|online| event.timestamp < online) {
            return None;
        }
        self.offline.insert(&member, event.timestamp);
        self.of(&member.hostname).left = Some(member.incarnation);
        Some(member)
    }

    /// Whether a member has said goodbye. A watcher remembers that, because its leader may stop before it tells anybody.
    pub(in crate::membership) fn has_left(&self, member: &Member) -> bool {
        let heartbeats = self.members.get(&member.hostname);
        heartbeats.is_some_and(|heartbeats| heartbeats.left == Some(member.incarnation))
    }
}
