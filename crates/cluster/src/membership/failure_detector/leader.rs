//! What the heartbeats tell a follower about its leader. Besides heartbeats, the leader broadcasts *beats*, and keeps
//! the *roster*, the list of members. The *suspicion timeout* is the silence after which a member is lost.

use super::{FailureDetector, SUSPICION_TIMEOUT};
use crate::membership::context::Context;
use crate::membership::member::Member;
use crate::membership::roster::Roster;

/// The signs of life of a leader. A worker that does not listen to heartbeats has the default.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::membership) struct LeaderSigns {
    /// This worker keeps up with the heartbeats of all, as a leader has to.
    pub(in crate::membership) keeps_up: bool,
    /// This worker has had no heartbeat and no beat of the leader for the suspicion timeout, so it should ask for it.
    pub(in crate::membership) is_suspected: bool,
    /// By heartbeats and the roll call, the leader is lost like any other member, and may be replaced.
    pub(in crate::membership) is_lost: bool,
}

impl FailureDetector {
    /// Whether the roster still has a member that was lost `seconds` ago, which shows that the leader is overloaded.
    pub(in crate::membership) fn has_overlooked(
        &self,
        roster: &Roster,
        seconds: f64,
        cx: &Context<'_>,
    ) -> bool {
        let now = cx.now.steady;
        let is_overlooked = |member: &Member| {
            self.has_heard(&member.hostname)
                && !self.has_left(member)
                && self.is_silent(member, now - seconds)
        };
        !self.reconnect_grace.is_running(now - seconds) && roster.iter().any(|member| is_overlooked(member))
    }

    /// Judges the leader. A follower that listens calls this regularly, since it also checks that its own heartbeats arrive.
    pub(in crate::membership) fn leader_signs(
        &mut self,
        leader: Option<&Member>,
        last_beat: f64,
        cx: &Context<'_>,
    ) -> LeaderSigns {
        let (now, keeps_up) = (cx.now.steady, self.can_judge(cx));
        let is_silent = |leader: &Member| {
            self.is_silent(leader, now) && now - last_beat > SUSPICION_TIMEOUT * leader.freq
        };
        LeaderSigns {
            keeps_up,
            is_suspected: keeps_up && !self.reconnect_grace.is_recent(now) && leader.is_some_and(is_silent),
            is_lost: leader.is_some_and(|leader| self.is_overdue(leader, keeps_up, now)),
        }
    }
}
