//! Terms, and protection against *beats*, the periodic broadcasts of a leader, that are replayed or forged.
//!
//! A term is the time in which one worker leads; each new leader takes the next number. The numbers of a
//! node's beats only rise, and no term jumps, so that a beat that was recorded earlier or made up is ignored
//! and counted. No term is too large to be followed: terms saturate at [`MAX_COUNT`], which only forged
//! messages reach, and leaders may then share it.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use super::action::Action;
use super::context::Context;
use super::error::MembershipError;
use super::limits::MAX_COUNT;
use super::message::Beat;
use crate::node_id::NodeId;

/// The last beats of this many leaders are remembered.
const MAX_LEADERS: usize = 16;
/// Between two beats that we receive, a leader may have sent this many to others, as answers to their requests.
const MAX_UNHEARD_BEATS: u64 = 100_000;
/// A term may be this far ahead of ours.
const MAX_JUMP: u64 = 1_000;
/// Our own leader's term may be this far ahead: it may have outbid several rivals between two beats.
const MAX_RAISE: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Terms {
    /// The current term; 0 before there was any.
    current: u64,
    /// The highest term in which this worker took part.
    highest: u64,
    beats_sent: u64,
    /// The last leader that was reported, and its term.
    reported: Option<(NodeId, u64)>,
    /// The last beat of each of the last leaders.
    seen: VecDeque<SeenBeat>,
    /// The last sender whose term was too far ahead, and that term.
    far_ahead: Option<(NodeId, u64)>,
}

#[derive(Debug)]
struct SeenBeat {
    node: NodeId,
    term: u64,
    seq: u64,
}

impl Terms {
    pub(super) fn current(&self) -> u64 {
        self.current
    }

    /// Whether this worker has never had a leader.
    pub(super) fn is_first(&self) -> bool {
        self.current == 0
    }

    /// Begins a new term, in which this worker leads.
    pub(super) fn claim(&mut self) {
        self.current = next(self.highest);
        self.highest = self.current;
    }

    pub(super) fn follow(&mut self, term: u64) {
        self.current = term;
        self.highest = self.highest.max(term);
    }

    /// Goes on leading in a term that is higher than another leader's.
    pub(super) fn raise_above(&mut self, term: u64) {
        self.follow(next(term));
    }

    pub(super) fn next_beat(&mut self) -> u64 {
        self.beats_sent += 1;
        self.beats_sent
    }

    /// Reports who leads, once for each leader and term.
    pub(super) fn report_leader(&mut self, node: NodeId, hostname: Arc<str>, cx: &mut Context<'_>) {
        let leader = Some((node, self.current));
        if self.reported != leader {
            self.reported = leader;
            cx.act(Action::Follows { lead: hostname, term: self.current });
        }
    }

    /// Rejects a beat that was received before or has an impossible number.
    pub(super) fn check_order(&self, beat: &Beat) -> Result<(), MembershipError> {
        let last = self.seen.iter().find(|seen| seen.node == beat.node);
        match last {
            Some(last) if beat.seq <= last.seq || beat.seq > last.seq + MAX_UNHEARD_BEATS => {
                Err(MembershipError::Stale("beat"))
            }
            _ => Ok(()),
        }
    }

    /// Remembers a beat that was accepted.
    pub(super) fn record(&mut self, beat: &Beat) {
        self.seen.retain(|seen| seen.node != beat.node);
        if self.seen.len() >= MAX_LEADERS {
            self.seen.pop_front();
        }
        self.seen.push_back(SeenBeat { node: beat.node, term: beat.term, seq: beat.seq });
    }

    /// Whether the last beat of a node was of this term.
    pub(super) fn has_led(&self, node: NodeId, term: u64) -> bool {
        self.seen.iter().any(|seen| seen.node == node && seen.term == term)
    }

    /// Whether a term is too far ahead to be accepted at once.
    pub(super) fn is_far_ahead(&self, term: u64) -> bool {
        term > self.current.saturating_add(MAX_JUMP)
    }

    /// Whether our own leader can have raised its term to this one.
    pub(super) fn is_raise(&self, term: u64) -> bool {
        term >= self.current && term - self.current <= MAX_RAISE
    }

    /// Rejects a term that is too far ahead, unless this worker has no term yet or a member states it for the
    /// second time: two clusters may have met.
    pub(super) fn check_jump(&mut self, beat: &Beat, is_member: bool) -> Result<(), MembershipError> {
        let stated = Some((beat.node, beat.term));
        let is_confirmed = is_member && self.far_ahead == stated;
        if !self.is_first() && self.is_far_ahead(beat.term) && !is_confirmed {
            self.far_ahead = stated;
            return Err(MembershipError::Term(beat.term));
        }
        Ok(())
    }
}

/// Orders the leaders of one term; the greater wins. The number of binary digits of their count of members decides,
/// then the lower node id. The exact count would not do: while workers join, each leader has more members than the
/// other's last beat stated.
pub(super) fn rank(size: usize, node: NodeId) -> (Option<u32>, Reverse<NodeId>) {
    (size.checked_ilog2(), Reverse(node))
}

fn next(term: u64) -> u64 {
    MAX_COUNT.min(term + 1)
}
