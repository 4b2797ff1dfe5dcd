//! Decides when a follower looks for a silent leader, and when it takes its place. `search.rs` has the table of the
//! steps. The leader broadcasts periodic *beats*, keeps the *roster* of members, and names a watcher as its
//! *successor*. A *probe* asks for the leader, and the broker returns it if the leader's queue is gone. In a *roll
//! call*, one follower listens to all heartbeats and asks everybody for a sign of life.
//!
//! A leader whose queue is gone is replaced by the first that notices it. One that is still connected may be overloaded, and
//! a successor would be too, after it has sent a roster to all. Only these workers replace it:
//!
//! | who | when |
//! |---|---|
//! | one that listens to heartbeats: a watcher, or the caller of the roll | the leader's heartbeats have stopped |
//! | a listener that *keeps up* (its own heartbeats are on time), or any in a small cluster | three beats are missing |
//! | the successor, if it keeps up | the leader has left a lost member in the roster for three beats |
//! | any | nine beats are missing, the leader has said that it stops, or none is known since a reconnect |

use std::sync::Arc;

use super::Follower;
use super::search::Step;
use crate::membership::context::Context;
use crate::membership::failure_detector::LeaderSigns;
use crate::membership::members::Members;
use crate::membership::terms::Terms;
use crate::node_id::NodeId;

/// The longest delay before a worker that found no leader at its start asks again, in seconds.
const MAX_BACKOFF: f64 = 3.0;
/// Seconds by which each further rank of the roster waits longer before it looks for a silent leader.
const RANK_DELAY: f64 = 0.3;
/// The longest additional delay of a worker that no roster lists yet, in seconds.
const MAX_UNLISTED_DELAY: f64 = 3.0;
/// The turns are this many times as far apart while a follower's message to itself (`lag.rs`) is on its way.
const SLOW_BROKER_FACTOR: f64 = 8.0;
/// The missing beats after which a connected leader is replaced: by a worker that keeps up with the heartbeats, and by any.
const MISSING_BEATS: f64 = 3.0;
const MAX_MISSING_BEATS: f64 = 9.0;
/// Up to so many members, a takeover costs little.
const SMALL_CLUSTER: usize = 16;

impl Follower {
    /// Handles a probe that the broker has accepted. In the step `Doubting` it went to an unused address, so this
    /// broker accepts anything, and only a beat can show a leader. A worker that starts alone on an idle broker
    /// (`is_alone`) then leads at once; others wait until a beat is overdue, plus a jitter.
    pub(in crate::membership) fn on_accepted(&mut self, is_alone: bool, cx: &Context<'_>) {
        let now = cx.now.steady;
        match self.search.step {
            Step::Doubting(_) if is_alone => self.search.step = Step::Listening(now),
            Step::Doubting(_) => {
                let until = now + self.leader_timeout() + cx.random(MAX_BACKOFF);
                self.search.step = Step::Listening(until);
            }
            _ => self.search.on_accepted(now),
        }
    }

    /// A probe had no receiver. Returns whether to claim the leadership, which needs heartbeats (`can_watch`). A worker
    /// that has never had a leader (`is_first`) claims only after a second probe, unless it `is_alone`.
    pub(in crate::membership) fn on_returned(
        &mut self,
        is_alone: bool,
        members: &Members,
        terms: &Terms,
        cx: &Context<'_>,
    ) -> bool {
        let now = cx.now.steady;
        match self.search.step {
            Step::Probing(_) if members.can_watch(cx) && terms.is_first() && !is_alone => {
                self.search.step = Step::Backoff(now + cx.random(MAX_BACKOFF));
            }
            Step::Probing(_) | Step::ProbingAgain(_) if members.can_watch(cx) => return true,
            Step::Probing(_) | Step::ProbingAgain(_) | Step::Doubting(_) => self.restart(now),
            Step::Idle | Step::Waiting(_) | Step::Unanswered(_) | Step::Listening(_) | Step::Backoff(_) => {}
        }
        false
    }

    /// A watcher receives its leader's heartbeats, which are more frequent than its beats. When they stop, the
    /// successor looks for the leader at once. Returns whether to replace a leader that is too starved to notice a crash.
    pub(in crate::membership) fn watch_leader(
        &mut self,
        members: &mut Members,
        cx: &mut Context<'_>,
    ) -> bool {
        let now = cx.now.steady;
        if !members.detector.is_listening() {
            (self.check_due, self.signs) = (None, LeaderSigns::default());
            return false;
        }
        if self.check_due.is_some_and(|due| now < due) {
            return false;
        }
        self.check_due = Some(now + members.detector.check_interval(now));
        let leader = self.leader.as_ref().and_then(|leader| members.roster.member(&leader.hostname));
        self.signs = members.detector.leader_signs(leader.map(Arc::as_ref), self.last_beat, cx);
        let is_successor = leader.is_some_and(|leader| self.is_successor(&leader.hostname, cx.local.id()));
        if !is_successor || !members.can_watch(cx) {
            return false;
        }
        if self.signs.is_suspected && self.search.step == Step::Idle {
            self.search.probe(cx);
        }
        // While this worker awaits a snapshot of the roster, its own copy may be stale, and proves nothing.
        self.signs.keeps_up
            && self.snapshot_due.is_none()
            && members.detector.has_overlooked(&members.roster, MISSING_BEATS * self.interval, cx)
    }

    /// Goes on with the search for a silent leader. Returns whether to claim the leadership.
    pub(in crate::membership) fn look_for_leader(
        &mut self,
        members: &Members,
        terms: &Terms,
        cx: &mut Context<'_>,
    ) -> bool {
        let now = cx.now.steady;
        if members.is_leaving {
            return false;
        }
        // A watcher judges at every tick. Others judge once for each probe, which keeps their turns apart.
        let is_judging = matches!(self.search.step, Step::Unanswered(_)) && members.detector.is_listening();
        if is_judging && self.has_leader_failed(now) {
            return true;
        }
        if self.search_timeout() > now {
            return false;
        }
        // The step's time is up. `is_delivered` only says that the broker has accepted the last probe.
        let is_unanswered = members.can_watch(cx) && self.search.is_delivered;
        match self.search.step {
            Step::Idle => {
                let factor = if self.lag.is_probing() { SLOW_BROKER_FACTOR } else { 1.0 };
                let delay = factor * self.search_delay(members, cx);
                self.search.step = Step::Waiting(now + delay);
                return self.look_for_leader(members, terms, cx);
            }
            Step::Waiting(_) | Step::Unanswered(_) | Step::Backoff(_) => self.search.probe(cx),
            Step::Probing(_) if is_unanswered && !terms.is_first() => {
                // A worker that hears no heartbeats probes again only when the silence has doubled.
                let pause = if members.detector.is_listening() { 0.0 } else { now - self.last_beat };
                self.search.step = Step::Unanswered(now + pause.max(self.interval));
                return self.has_leader_failed(now);
            }
            Step::Probing(_) | Step::ProbingAgain(_) if is_unanswered => {
                // This worker has never had a leader. Any earlier follower would have replaced the silent one by then.
                if self.search.unanswered_for(now) > MAX_MISSING_BEATS * self.interval {
                    return true;
                }
                self.search.doubt(cx);
            }
            Step::Listening(_) => return true,
            Step::Probing(_) | Step::ProbingAgain(_) | Step::Doubting(_) => self.restart(now),
        }
        false
    }

    /// Whether to replace a connected leader that does not answer. The broker's own delay (`lag`) is no silence.
    fn has_leader_failed(&self, now: f64) -> bool {
        let missing = (now - self.last_beat - self.lag.extension()) / self.interval;
        // No leader is known since a reconnect. The broker may be keeping the leader's queue for a dead connection.
        let Some(leader) = &self.leader else { return true };
        let limit = if self.signs.keeps_up || leader.size <= SMALL_CLUSTER {
            MISSING_BEATS
        } else {
            MAX_MISSING_BEATS
        };
        leader.has_left || self.signs.is_lost || missing > limit
    }

    /// Moves our turn to probe to just after the watchers, if it was chosen before this worker began its roll call.
    pub(super) fn advance_turn(&mut self, now: f64) {
        if let Step::Waiting(until) = self.search.step {
            self.search.step = Step::Waiting(until.min(now + RANK_DELAY * self.successors().len() as f64));
        }
    }

    /// The watchers beside the leader.
    fn successors(&self) -> &[NodeId] {
        self.leader.as_ref().and_then(|leader| leader.watchers.get(1..)).unwrap_or_default()
    }

    /// Seconds until it is our turn to look for a silent leader. The watchers go first, because they know who is alive,
    /// then the worker that calls the roll, then the first ranks of the roster, one after the other. All others share a
    /// late turn with a jitter. So they do not probe all at once, and can hear of a new leader despite a slow broker.
    fn search_delay(&self, members: &Members, cx: &Context<'_>) -> f64 {
        let roster = &members.roster;
        let silent = self.leader.as_ref().map(|leader| leader.node);
        let size = roster.len() as f64;
        // The latest turn comes after 2 to 6 s, plus a jitter that grows with the cluster.
        let last = 2.0 + (size / 200.0).min(4.0) + cx.random((size / 50.0).max(2.0));
        let watchers = self.successors();
        match roster.member(&cx.local.hostname) {
            Some(_) if members.can_watch(cx) => {
                let rank = match watchers.iter().position(|node| *node == cx.local.id()) {
                    Some(rank) => rank,
                    None if self.roll_call.is_ours() => watchers.len() + self.roll_call.callers_ahead,
                    None => {
                        let callers = usize::from(self.roll_call.is_anothers());
                        watchers.len() + callers + roster.rank(&cx.local.hostname, silent)
                    }
                };
                last.min(RANK_DELAY * rank as f64)
            }
            Some(_) => last,
            // Nobody knows us yet, and we do not know how many workers there are.
            None => last + cx.random(MAX_UNLISTED_DELAY),
        }
    }
}
