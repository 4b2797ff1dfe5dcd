//! Decides when a follower compares its revoked task ids with the leader's.
//!
//! Each beat, the leader's periodic broadcast, carries one *digest*, or hash, of all its revocations. A follower whose
//! own digest differs in several beats in a row starts a comparison (see `revocations.rs`). The leader answers with its
//! ids in *pages*, and the follower sends back those that the leader lacks as *deltas*.

use std::ops::Range;

use super::context::Context;
use super::limits::BUCKETS;
use super::message::{Beat, Compare, Key, Message, Revokes};
use super::revocations::{self, Reconciliation};
use super::roster::Roster;

/// A follower compares after this many beats with another digest: recent revocations may still be on their way.
const DIFFERING_BEATS: u32 = 2;
/// How often that number of beats can double while comparing does not help, as when hosts keep revocations for
/// different times.
const MAX_DOUBLINGS: u32 = 6;
/// The longest random delay of a comparison, in seconds, so that not all followers ask at once.
const MAX_DELAY: f64 = 2.0;
/// Seconds for which a computed digest is used again. It is expensive, and many workers may ask for a beat.
const DIGEST_VALIDITY: f64 = 1.0;

#[derive(Debug, Default)]
pub(super) struct RevocationSync {
    /// How many beats in a row had another digest than ours.
    differing: u32,
    /// The leader's digest and ours, when they last differed.
    digests: (u64, u64),
    /// How often comparing has not changed these digests. Each time doubles the wait.
    doublings: u32,
    /// When the next comparison starts.
    due: Option<f64>,
    running: Option<Reconciliation>,
    digest: Option<Digest>,
}

/// Our digest, as it was last computed.
#[derive(Debug)]
struct Digest {
    value: u64,
    computed: f64,
    /// The digest stays exact while the revoked ids have this count of changes, and the wall clock is in this range.
    changes: u64,
    wall: Range<f64>,
}

impl RevocationSync {
    /// Schedules a comparison when the leader's digest has differed from ours for long enough.
    pub(super) fn on_beat(&mut self, beat: &Beat, cx: &Context<'_>) {
        let ours = self.digest(cx);
        if beat.revoked == ours {
            self.differing = 0;
            self.due = None;
            return;
        }
        let digests = (beat.revoked, ours);
        if self.digests != digests {
            (self.digests, self.doublings) = (digests, 0);
        }
        self.differing += 1;
        if self.differing >= DIFFERING_BEATS << self.doublings {
            self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
            self.differing = 0;
            self.due = Some(cx.now.steady + cx.random(MAX_DELAY));
        }
    }

    pub(super) fn tick(&mut self, leader: Key, cx: &mut Context<'_>) {
        if self.due.is_none_or(|due| due > cx.now.steady) {
            return;
        }
        self.due = None;
        let clock = cx.local.clock.forward();
        let (comparison, question) =
            Reconciliation::begin(cx.local.id(), /* starts */ false, cx.revoked, clock, cx.now.wall);
        self.running = Some(comparison);
        cx.send(leader, question);
    }

    /// A page of revocations: the answer to our comparison.
    pub(super) fn on_page(&mut self, page: &Revokes, leader: Key, cx: &mut Context<'_>) {
        cx.local.clock.adjust(page.clock);
        let Some(comparison) = &mut self.running else {
            revocations::merge(&page.ids, cx.revoked, cx.now.wall);
            return;
        };
        if let Some(deltas) = comparison.on_page(page, cx.revoked, cx.now.wall) {
            self.running = None;
            deltas.into_iter().for_each(|delta| cx.send(leader, delta));
        }
    }

    /// Adds revocations that another worker found missing here. A leader broadcasts (`Key::Change`) those that are new.
    pub(super) fn on_delta(&mut self, ids: &[(String, f64)], is_leader: bool, cx: &mut Context<'_>) {
        let new = revocations::merge(ids, cx.revoked, cx.now.wall);
        if is_leader && !new.is_empty() {
            cx.send(Key::Change, Message::Delta { ids: new });
        }
    }

    /// The digest of our revocations, at most a second old.
    pub(super) fn digest(&mut self, cx: &Context<'_>) -> u64 {
        let (now, changes) = (cx.now, cx.revoked.changes());
        let is_valid = |known: &Digest| {
            now.steady - known.computed < DIGEST_VALIDITY
                || known.changes == changes && known.wall.contains(&now.wall)
        };
        let digest = self.digest.take().filter(is_valid).unwrap_or_else(|| Digest {
            value: revocations::digest(&revocations::buckets(cx.revoked, now.wall)),
            computed: now.steady,
            changes,
            wall: now.wall..revocations::next_expiry(cx.revoked, now.wall),
        });
        self.digest.insert(digest).value
    }

    /// The connection was lost: a running comparison gets no answer.
    pub(super) fn on_reconnect(&mut self) {
        self.running = None;
    }

    /// This worker begins to lead: the others compare with it from now on.
    pub(super) fn on_claim(&mut self) {
        self.due = None;
        self.running = None;
    }

    /// When [`RevocationSync::tick`] is due.
    pub(super) fn next_timeout(&self) -> f64 {
        self.due.unwrap_or(f64::MAX)
    }
}

/// Answers another worker's comparison, which has a hash for each *bucket* of ids, with the ids of those that differ.
/// The answer also says if the cluster has *classic* members, such as Python's, which need Celery's `hello` instead.
pub(super) fn answer(compare: &Compare, roster: &Roster, cx: &mut Context<'_>) {
    cx.local.clock.adjust(compare.clock);
    if compare.node == cx.local.id() || compare.buckets.len() != BUCKETS {
        return;
    }
    let clock = cx.local.clock.forward();
    let pages = revocations::answer(compare, cx.revoked, roster.has_classic_members(), clock, cx.now.wall);
    pages.into_iter().for_each(|page| cx.send(Key::Node(compare.node), page));
}
