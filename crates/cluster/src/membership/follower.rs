//! A worker that follows a leader, or looks for one. The leader broadcasts a *beat* every few seconds, and each change
//! of its *roster*, the member list. A *snapshot* is the whole roster, and a *term* is one leader's numbered tenure.
//!
//! A follower compares its roster with each beat and asks for a snapshot when it missed a change. When the beats stop,
//! followers take turns to send a *probe*, which asks for the leader, and take its place if there is none (see
//! `takeover.rs`). Shortly before, one follower asks all for a sign of life in a *roll call* (see `roll_call.rs`). On a
//! slow broker all of that takes longer, by the seconds of `lag.extension()`. `search.rs` explains each `Step`.

mod call_state;
mod lag;
mod roll_call;
mod search;
mod takeover;

use std::sync::Arc;

use super::context::Context;
use super::error::MembershipError;
use super::failure_detector::LeaderSigns;
use super::members::Members;
use super::message::{Beat, Change, Key, Message, Snapshot};
use super::notification_log::ABSENCE_GRACE;
use super::roster::Roster;
use super::terms::{Terms, rank};
use crate::node_id::NodeId;
use call_state::RollCall;
use lag::Lag;
use search::{Search, Step};

/// A leader is silent after this many of its beat intervals without a beat.
pub(super) const LEADER_TIMEOUT: f64 = 1.2;
/// A margin in seconds, so that a deadline that is moved into the past has passed despite rounding.
const EPSILON: f64 = 0.1;
/// The longest delay before a follower asks for a snapshot, in seconds: a thousand may miss the same change.
const MAX_SNAPSHOT_DELAY: f64 = 2.0;
/// The same for a worker that starts: it is not one of many that missed something.
const MAX_FIRST_SNAPSHOT_DELAY: f64 = MAX_SNAPSHOT_DELAY / 10.0;
/// Seconds until a follower repeats a request for a snapshot. They double up to the second number.
const SNAPSHOT_RETRY: f64 = 2.0;
const MAX_SNAPSHOT_RETRY: f64 = 32.0;

#[derive(Debug)]
pub(super) struct Follower {
    leader: Option<KnownLeader>,
    /// When the last beat arrived, or when we began to wait for one.
    last_beat: f64,
    /// Seconds between the leader's beats.
    interval: f64,
    pub(super) search: Search,
    roll_call: RollCall,
    lag: Lag,
    /// When to ask for a snapshot, and the seconds until that is repeated.
    snapshot_due: Option<f64>,
    snapshot_retry: f64,
    /// Until then the leader is new: members that its roster lacks are not reported as gone.
    absence_grace_end: f64,
    /// Whether any leader so far has known who is alive. Until then, beats of workers outside the roster are accepted,
    /// because leaders that start together do not list each other.
    had_certain_leader: bool,
    /// When a watcher checks its leader's heartbeats next.
    check_due: Option<f64>,
    /// What the last check has shown: whether this worker keeps up, and whether the leader is suspected or lost.
    signs: LeaderSigns,
}

/// The leader, as its last beat described it.
#[derive(Debug)]
struct KnownLeader {
    node: NodeId,
    hostname: Arc<str>,
    size: usize,
    /// It has listened for long enough to know who is alive.
    sure: bool,
    /// The leader itself, then its successors in order.
    watchers: Vec<NodeId>,
    /// It has announced that it stops.
    has_left: bool,
}

impl Follower {
    /// A worker without a leader. `interval` is the expected time between two beats, in seconds.
    pub(super) fn new(now: f64, interval: f64) -> Self {
        Follower {
            leader: None,
            last_beat: now,
            interval,
            search: Search::new(now),
            roll_call: RollCall::default(),
            lag: Lag::default(),
            snapshot_due: None,
            snapshot_retry: SNAPSHOT_RETRY,
            absence_grace_end: 0.0,
            had_certain_leader: false,
            check_due: None,
            signs: LeaderSigns::default(),
        }
    }

    /// Ends the search for a leader, and starts the leader's deadline again.
    fn restart(&mut self, now: f64) {
        self.expect_beat(now);
        self.search.step = Step::Idle;
    }

    /// Goes on after this worker has stalled. If it has never had a leader (`is_first`), it looks for one at once.
    pub(super) fn resume(&mut self, now: f64, is_first: bool) {
        self.lag.on_stall();
        self.search.on_stall();
        self.expect_beat(now);
        self.search.step = if is_first { Step::Waiting(now) } else { Step::Idle };
    }

    /// Restarts the wait for a beat after the broker has paused, since beats may have been held up. It does not if the
    /// broker is known to be slow: that one pauses at every message, so a dead leader would never be replaced.
    pub(super) fn on_unblocked(&mut self, now: f64) {
        if !self.lag.expects_delays() {
            self.expect_beat(now);
            self.forget_turn();
        }
    }

    /// Stops waiting for our turn to probe, so that the silence of the leader is judged again.
    fn forget_turn(&mut self) {
        if matches!(self.search.step, Step::Waiting(_)) && self.leader.is_some() {
            self.search.step = Step::Idle;
        }
    }

    fn expect_beat(&mut self, now: f64) {
        self.last_beat = now;
        self.roll_call = RollCall::default();
        self.signs = LeaderSigns::default();
    }

    /// When [`Follower::look_for_leader`], [`Follower::call_roll`] or [`Follower::ask_for_snapshot`] is due. A
    /// worker that is leaving looks for no leader.
    pub(super) fn next_timeout(&self, is_leaving: bool) -> f64 {
        let search = if is_leaving { f64::MAX } else { self.search_timeout().min(self.roll_call_timeout()) };
        [self.snapshot_due, self.check_due].into_iter().flatten().fold(search, f64::min)
    }

    fn search_timeout(&self) -> f64 {
        match self.search.step {
            Step::Idle => self.last_beat + self.leader_timeout(),
            Step::Probing(until) => until + self.lag.extension(),
            Step::Waiting(until)
            | Step::Unanswered(until)
            | Step::Doubting(until)
            | Step::Listening(until)
            | Step::Backoff(until)
            | Step::ProbingAgain(until) => until,
        }
    }

    /// The seconds without a beat after which the leader is silent.
    fn leader_timeout(&self) -> f64 {
        self.interval * LEADER_TIMEOUT + self.lag.extension()
    }

    /// Whether there is a leader that is not silent.
    pub(super) fn has_leader(&self, now: f64) -> bool {
        self.leader.is_some() && now - self.last_beat < self.leader_timeout()
    }

    /// Whether, moreover, that leader knows who is alive.
    fn has_certain_leader(&self, now: f64) -> bool {
        self.has_leader(now) && self.leader.as_ref().is_some_and(|leader| leader.sure)
    }

    pub(super) fn is_led_by(&self, node: NodeId) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.node == node)
    }

    /// Whether `hostname` is the leader, and has named `node` to replace it.
    pub(super) fn is_successor(&self, hostname: &str, node: NodeId) -> bool {
        let leader = self.leader.as_ref().filter(|leader| &*leader.hostname == hostname);
        leader.is_some_and(|leader| leader.watchers.get(1) == Some(&node))
    }

    pub(super) fn leader_and_watchers(&self, roster: &Roster) -> (Option<Arc<str>>, Vec<Arc<str>>) {
        let Some(leader) = &self.leader else { return (None, Vec::new()) };
        let watchers = leader.watchers.iter().filter_map(|node| roster.hostname(*node));
        (Some(leader.hostname.clone()), watchers.collect())
    }

    /// The leader's own key. A new leader may not have a queue for the key `lead` yet.
    pub(super) fn leader_key(&self) -> Key {
        self.leader.as_ref().map_or(Key::Lead, |leader| Key::Node(leader.node))
    }

    /// Whether to follow the sender of a beat. A worker with a live leader changes only to a member of its
    /// roster, and only to one of a higher term; in the same term the higher [`rank`] wins.
    pub(super) fn judge(
        &self,
        beat: &Beat,
        members: &Members,
        terms: &mut Terms,
        cx: &Context<'_>,
    ) -> Result<(), MembershipError> {
        let is_member = members.roster.has(&beat.hostname, beat.node);
        if let Some(leader) = self.leader.as_ref().filter(|_| self.has_leader(cx.now.steady)) {
            let is_same = leader.node == beat.node;
            // Our leader may keep its term, or raise it by up to `MAX_RAISE` (`terms.rs`).
            if is_same && terms.is_raise(beat.term) {
                return Ok(());
            }
            if is_same && beat.term < terms.current() {
                return Err(MembershipError::Stale("beat"));
            }
            // Before this worker has a complete roster, it cannot recognize members.
            if members.has_roster() && self.had_certain_leader && !is_member {
                return Err(MembershipError::Stranger("beat"));
            }
            if (beat.term, rank(beat.size, beat.node)) < (terms.current(), rank(leader.size, leader.node)) {
                return Err(MembershipError::Stale("beat"));
            }
        }
        // A term that is far ahead is refused, unless this worker has no term yet or a member repeats that term.
        terms.check_jump(beat, is_member)
    }

    pub(super) fn on_beat(&mut self, beat: &Beat, is_new_leader: bool, now: f64) {
        self.leader = Some(KnownLeader {
            node: beat.node,
            hostname: beat.hostname.clone(),
            size: beat.size,
            sure: beat.sure,
            watchers: beat.watchers.clone(),
            has_left: false,
        });
        self.expect_beat(now);
        self.lag.on_beat(now);
        self.interval = beat.interval;
        self.had_certain_leader |= beat.sure;
        self.search.step = Step::Idle;
        if is_new_leader {
            self.absence_grace_end = now + ABSENCE_GRACE;
            self.snapshot_retry = SNAPSHOT_RETRY;
            // A later time is the backoff of requests to the old leader, which does not apply to the new one.
            self.snapshot_due = self.snapshot_due.filter(|due| *due <= now + MAX_SNAPSHOT_DELAY);
        }
    }

    /// Asks for a snapshot soon unless our roster is up to date.
    pub(super) fn on_compared(&mut self, is_up_to_date: bool, roster: &Roster, cx: &Context<'_>) {
        let max = if roster.is_empty() { MAX_FIRST_SNAPSHOT_DELAY } else { MAX_SNAPSHOT_DELAY };
        let delay = cx.random(max);
        if is_up_to_date {
            (self.snapshot_due, self.snapshot_retry) = (None, SNAPSHOT_RETRY);
        } else {
            self.snapshot_due.get_or_insert(cx.now.steady + delay);
        }
    }

    /// Whether our roster is the leader's, and the leader knows who is alive.
    pub(super) fn is_certain(&self, members: &Members, terms: &Terms, now: f64) -> bool {
        self.has_certain_leader(now) && self.is_synced(members, terms) && self.snapshot_due.is_none()
    }

    fn is_synced(&self, members: &Members, terms: &Terms) -> bool {
        self.leader.as_ref().is_some_and(|leader| members.is_synced(terms.current(), leader.node))
    }

    /// Applies the leader's changes. If some are missing before them, a snapshot is needed instead.
    pub(super) fn on_change(
        &mut self,
        change: &Change,
        members: &mut Members,
        terms: &Terms,
        cx: &mut Context<'_>,
    ) -> Result<(), MembershipError> {
        if !self.is_led_by(change.node) {
            return Err(MembershipError::Stranger("change"));
        }
        let (now, version, is_synced) =
            (cx.now.steady, members.roster.version(), self.is_synced(members, terms));
        if change.term != terms.current() || (is_synced && change.version <= version) {
            return Err(MembershipError::Stale("change"));
        }
        // The version that the first step applies to.
        let base = change.version.saturating_sub(change.steps.len() as u64);
        if !is_synced || base > version {
            let delay = cx.random(MAX_SNAPSHOT_DELAY);
            self.snapshot_due.get_or_insert(now + delay);
            return Ok(());
        }
        let applied = usize::try_from(version - base).unwrap_or(usize::MAX);
        for step in change.steps.iter().skip(applied) {
            members.apply(step, cx);
        }
        if members.roster.hostname(change.node).is_none() {
            // The leader has announced that it stops: nobody needs to wait for its silence.
            self.last_beat = now - self.leader_timeout() - EPSILON;
            if let Some(leader) = &mut self.leader {
                leader.has_left = true;
            }
            self.roll_call.step = call_state::Step::Skipped;
            self.snapshot_due = None;
        }
        Ok(())
    }

    /// Whether a snapshot of this node, term and version has to be decoded. It must be our leader's in this term, and
    /// either newer than our roster or needed to repair it.
    pub(super) fn needs_snapshot(
        &self,
        (node, term, version): (NodeId, u64, u64),
        members: &Members,
        terms: &Terms,
    ) -> bool {
        let known = members.roster.version();
        let is_newer = version > known || (version == known && self.snapshot_due.is_some());
        self.is_led_by(node) && term == terms.current() && (!self.is_synced(members, terms) || is_newer)
    }

    pub(super) fn on_snapshot(
        &mut self,
        snapshot: &Snapshot,
        members: &mut Members,
        terms: &Terms,
        cx: &mut Context<'_>,
    ) -> Result<(), MembershipError> {
        if !self.is_led_by(snapshot.node) {
            return Err(MembershipError::Stranger("snapshot"));
        }
        if !self.needs_snapshot((snapshot.node, snapshot.term, snapshot.version), members, terms) {
            return Err(MembershipError::Stale("snapshot"));
        }
        // A new or unsure leader may lack living members, so `replace` gets the end of their grace period.
        let is_uncertain = cx.now.steady < self.absence_grace_end || !self.has_certain_leader(cx.now.steady);
        (self.snapshot_due, self.snapshot_retry) = (None, SNAPSHOT_RETRY);
        members.replace(snapshot, is_uncertain.then_some(self.absence_grace_end), cx);
        Ok(())
    }

    pub(super) fn ask_for_snapshot(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.steady;
        if self.snapshot_due.is_some_and(|due| due <= now) {
            let pause = self.snapshot_retry + self.lag.extension() + cx.random(MAX_SNAPSHOT_DELAY);
            self.snapshot_due = Some(now + pause);
            self.snapshot_retry = MAX_SNAPSHOT_RETRY.min(2.0 * self.snapshot_retry);
            cx.send(self.leader_key(), Message::Ask { node: cx.local.id() });
        }
    }
}
