//! What a leader does when it receives another leader's *beat*, the periodic broadcast of a leader. A *term* numbers
//! the time in which one worker leads, and the *roster* is the list of members.
//!
//! Two workers may lead at the same time, after a network partition or a simultaneous start. Only one of them
//! remains: the higher term wins, in the same term the higher [`rank`]. Nobody gives
//! way to a stranger, though: against a node that is not in its roster a leader raises its own term, so that
//! forged beats cannot depose it.

use crate::membership::context::Context;
use crate::membership::error::MembershipError;
use crate::membership::members::Members;
use crate::membership::message::Beat;
use crate::membership::terms::{Terms, rank};

/// What follows from another leader's beat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Follow the other leader.
    Yield,
    /// Go on, and show it that we lead.
    Oppose,
    /// Go on in a higher term than the other leader's.
    Raise,
}

/// Decides between us and the sender of a beat. A leader `is_established` once its wait for objections is over. Before
/// that it does not listen to heartbeats, so it treats a stranger like a member.
pub(crate) fn judge(
    beat: &Beat,
    is_established: bool,
    members: &Members,
    terms: &mut Terms,
    cx: &Context<'_>,
) -> Result<Verdict, MembershipError> {
    let is_member = members.roster.has(&beat.hostname, beat.node);
    let ours = rank(members.roster.len(), cx.local.id());
    let theirs = rank(beat.size, beat.node);
    if is_member || !is_established {
        if (beat.term, theirs) < (terms.current(), ours) {
            return Ok(Verdict::Oppose);
        }
        terms.check_jump(beat, is_member)?;
        return Ok(Verdict::Yield);
    }
    if terms.is_far_ahead(beat.term) {
        return Err(MembershipError::Term(beat.term));
    }
    // Two new leaders are strangers to each other, and would outbid each other forever. So the one of lower rank raises
    // its term only when it has listened for long enough to know all members (`is_warmed_up`).
    let can_raise = theirs < ours || members.detector.is_warmed_up(cx.now.steady);
    let must_raise = beat.term >= terms.current();
    Ok(if must_raise && can_raise { Verdict::Raise } else { Verdict::Oppose })
}
