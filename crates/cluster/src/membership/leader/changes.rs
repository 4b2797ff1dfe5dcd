//! Collects the leader's changes of the roster, the list of members, and broadcasts them in batches.

use crate::membership::context::Context;
use crate::membership::member::{Departure, MemberChange, Reason};
use crate::membership::message::{Change, Key, Message};
use crate::membership::roster::Roster;

/// Seconds for which changes are collected. The first one after a quiet second is sent at once.
const BATCH: f64 = 1.0;
/// The same in a large cluster: when a thousand workers start, their joining need not wake all of them each second.
const MAX_BATCH: f64 = 2.5;
/// Between these two bounds, a batch lasts one second for each so many members.
const MEMBERS_PER_SECOND: f64 = 400.0;
/// Seconds for which changes are collected when a member was lost. They are fewer, since a loss is noticed late anyway.
const BATCH_WITH_LOSS: f64 = 0.5;
/// Seconds for which a departure waits even after a quiet second. Workers often stop together, the leader among them.
/// If its last change raced with the next leader's first broadcast, rosters would differ, and all would fetch a whole
/// one.
const DEPARTURE_DELAY: f64 = 0.1;

/// The changes of the roster that the other workers do not know yet.
#[derive(Debug)]
pub(super) struct ChangeBatch {
    pending: Vec<MemberChange>,
    last_sent: f64,
    not_before: f64,
    /// The roster after the last changes that were sent.
    pub(super) sent: RosterState,
}

/// The version, size and hash of the roster as the other workers know it. The leader broadcasts them for comparison.
#[derive(Debug, Clone, Copy)]
pub(super) struct RosterState {
    pub(super) version: u64,
    pub(super) size: usize,
    pub(super) digest: u64,
}

impl RosterState {
    fn of(roster: &Roster) -> Self {
        RosterState { version: roster.version(), size: roster.len(), digest: roster.digest() }
    }
}

impl ChangeBatch {
    pub(super) fn new(roster: &Roster) -> Self {
        ChangeBatch {
            pending: Vec::new(),
            last_sent: f64::MIN,
            not_before: f64::MIN,
            sent: RosterState::of(roster),
        }
    }

    pub(super) fn push(&mut self, change: MemberChange, now: f64) {
        if !self.is_pending() && matches!(change, MemberChange::Gone(Departure { reason: Reason::Left, .. }))
        {
            self.not_before = now + DEPARTURE_DELAY;
        }
        self.pending.push(change);
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn has_loss(&self) -> bool {
        self.pending
            .iter()
            .any(|change| matches!(change, MemberChange::Gone(Departure { reason: Reason::Lost, .. })))
    }

    /// When the changes have to be sent. `slowdown` stretches the batches of an overloaded leader.
    pub(super) fn next_timeout(&self, slowdown: f64) -> f64 {
        if !self.is_pending() {
            return f64::MAX;
        }
        let batch = BATCH.max(slowdown * MAX_BATCH.min(self.sent.size as f64 / MEMBERS_PER_SECOND));
        self.not_before.max(self.last_sent + if self.has_loss() { BATCH_WITH_LOSS } else { batch })
    }

    pub(super) fn send(&mut self, roster: &Roster, term: u64, cx: &mut Context<'_>) {
        self.last_sent = cx.now.steady;
        self.sent = RosterState::of(roster);
        let steps = std::mem::take(&mut self.pending);
        let change = Change { node: cx.local.id(), term, version: roster.version(), steps };
        cx.send(Key::Change, Message::Change(change));
    }
}
