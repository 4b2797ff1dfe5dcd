//! A worker that leads. It keeps the *roster*, the list of members, and states in periodic *beats* that it leads and
//! which version the roster has. A *term* is the numbered time in which one worker leads. A leader *hears itself* while
//! its own heartbeats come back from the broker, and *yields* when it steps down for a rival. The *detector* tracks
//! the members' heartbeats. `cx.now.steady` is the monotonic clock, in seconds.
//!
//! A new leader first sends a beat and nothing else. When the beat comes back to itself, the others have
//! received it as well; unless another leader objects, it then subscribes to the heartbeats of all workers
//! (see `tenure.rs`). From then on it
//! - adds workers that it hears and removes members that left or are lost,
//! - sends a beat every 5 s, and the changes in batches ([`ChangeBatch`]),
//! - names the watchers that replace it when it stops ([`Watchers`]),
//! - answers requests for the roster ([`Requests`]).

mod changes;
pub(super) mod contest;
mod requests;
mod tenure;
mod watchers;

use std::sync::Arc;

use super::action::Action;
use super::config::Time;
use super::context::{Context, LocalNode};
use super::error::MembershipError;
use super::follower::LEADER_TIMEOUT;
use super::member::{Departure, Member, MemberChange, Reason};
use super::members::Members;
use super::message::{Beat, Key, Message, Snapshot};
use super::revocation_sync::RevocationSync;
use super::roster::Roster;
use super::terms::Terms;
use crate::node_id::NodeId;
use changes::ChangeBatch;
use requests::Requests;
use tenure::Tenure;
use watchers::Watchers;

/// Seconds until a leader that does not hear itself tries again to send a beat.
const BEAT_RETRY: f64 = 0.25;
/// The longest time between beats, in seconds, until the leader listens to the members. It may not answer starting
/// workers yet, so frequent beats keep those from leading too.
const FIRST_BEATS: f64 = 1.0;
/// The shortest time between two beats, in seconds.
const MIN_BEAT_PAUSE: f64 = 1.0;
/// Members with a longer heartbeat interval than this, in seconds, are copied from the roster of a leader that yields.
/// If we waited for their heartbeats, followers could report them as gone first.
const SLOW_HEARTBEAT: f64 = 2.0;
/// A leader that is behind with the heartbeats waits this many times as long between changes, and between rosters. Its
/// beats and the revocations for starting workers are more urgent, and one roster for all then replaces hundreds.
const SLOWDOWN: f64 = 6.0;

#[derive(Debug)]
pub(super) struct Leader {
    pub(super) tenure: Tenure,
    changes: ChangeBatch,
    watchers: Watchers,
    requests: Requests,
    /// Seconds between two beats.
    interval: f64,
    beat_due: f64,
    last_beat: f64,
    check_due: f64,
    /// It reads the heartbeats late, because it or the broker is overloaded.
    is_behind: bool,
    /// Whether `greet` has run. It asks for the revoked ids of classic members, which do not use this protocol.
    has_greeted: bool,
    /// The last leader whose roster was taken over when it yielded, and its term.
    yielded: Option<(NodeId, u64)>,
}

impl Leader {
    /// Begins to lead. `is_watching` states that this worker listens to all heartbeats already.
    pub(super) fn new(is_watching: bool, members: &Members, cx: &Context<'_>) -> Self {
        let now = cx.now.steady;
        Leader {
            tenure: Tenure::new(is_watching, now),
            changes: ChangeBatch::new(&members.roster),
            // The time from which watchers may be named: now, or not until `on_echo` has set one.
            watchers: Watchers::new(&cx.local.config, if is_watching { now } else { f64::MAX }),
            requests: Requests::default(),
            interval: cx.local.config.beat,
            beat_due: now,
            last_beat: f64::MIN,
            check_due: now,
            is_behind: false,
            has_greeted: false,
            yielded: None,
        }
    }

    /// Whether its last beat is too recent for followers to time out. `LEADER_TIMEOUT` counts intervals.
    pub(super) fn has_beaten_lately(&self, now: f64) -> bool {
        now - self.last_beat < LEADER_TIMEOUT * self.interval
    }

    /// Does everything that is due. A leader that does not hear itself sends no beats, because nobody must
    /// follow it.
    pub(super) fn tick(
        &mut self,
        hears_itself: bool,
        members: &mut Members,
        terms: &mut Terms,
        revocations: &mut RevocationSync,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now.steady;
        self.is_behind = members.detector.is_behind(cx);
        if self.check_due <= now {
            self.check_due = now + members.detector.check_interval(now);
            self.remove_lost(members, cx);
            self.greet(members, cx);
        }
        if self.beat_due <= now {
            if hears_itself {
                self.beat(Key::Beat, members, terms, revocations, cx);
            } else {
                self.beat_due = now + BEAT_RETRY;
            }
        }
        if self.changes.next_timeout(self.slowdown()) <= now {
            self.changes.send(&members.roster, terms.current(), cx);
        }
        self.answer_requests(members, terms, cx);
    }

    pub(super) fn next_timeout(&self) -> f64 {
        let others = [
            self.check_due,
            self.tenure.next_timeout(),
            self.changes.next_timeout(self.slowdown()),
            self.requests.next_timeout(self.slowdown()),
        ];
        others.into_iter().fold(self.beat_due, f64::min)
    }

    fn slowdown(&self) -> f64 {
        if self.is_behind { SLOWDOWN } else { 1.0 }
    }

    /// Removes the members that have left while this worker only watched.
    pub(super) fn remove_left(&mut self, members: &mut Members, cx: &mut Context<'_>) {
        let left = members.roster.iter().filter(|member| members.detector.has_left(member));
        for member in left.cloned().collect::<Vec<_>>() {
            self.remove(&member, Reason::Left, members, cx);
        }
    }

    /// Declares members lost whose heartbeats stopped, and fills up the watchers.
    fn remove_lost(&mut self, members: &mut Members, cx: &mut Context<'_>) {
        for member in members.detector.lost_members(&members.roster, cx) {
            self.remove(&member, Reason::Lost, members, cx);
        }
        self.choose_watchers(members, cx.now);
    }

    /// Adds a worker that is new or was restarted.
    pub(super) fn add(&mut self, member: Member, members: &mut Members, cx: &mut Context<'_>) {
        if let Some(change) = members.add(member, cx) {
            self.on_change(change, members, cx.now);
        }
    }

    /// Adds a worker that was unknown, and starts the deadline for its next heartbeat.
    pub(super) fn add_new(&mut self, member: Member, members: &mut Members, cx: &mut Context<'_>) {
        let hostname = member.hostname.clone();
        self.add(member, members, cx);
        // A full roster does not accept it.
        if members.roster.member(&hostname).is_some() {
            members.detector.record(&hostname, cx.now.steady);
        }
    }

    pub(super) fn remove(
        &mut self,
        member: &Member,
        reason: Reason,
        members: &mut Members,
        cx: &mut Context<'_>,
    ) {
        let (hostname, incarnation) = (member.hostname.clone(), member.incarnation);
        let change = MemberChange::Gone(Departure { hostname, incarnation, reason });
        members.apply(&change, cx);
        self.on_change(change, members, cx.now);
    }

    /// The roster has changed: the others hear of it soon, and at once of a watcher that is gone.
    fn on_change(&mut self, change: MemberChange, members: &Members, now: Time) {
        self.changes.push(change, now.steady);
        if self.watchers.remove_gone(&members.roster) {
            self.choose_watchers(members, now);
            self.beat_soon(now);
        }
    }

    /// Names further watchers if some are missing.
    pub(super) fn choose_watchers(&mut self, members: &Members, now: Time) {
        if self.watchers.choose(members, now.steady) {
            self.beat_soon(now);
        }
    }

    /// Has Celery's `hello` sent once if there are classic members, such as Python's workers, to learn their revoked
    /// ids. Workers that started before this leader knew of such members have not asked them.
    fn greet(&mut self, members: &Members, cx: &mut Context<'_>) {
        // The detector is warmed up once it has listened long enough to have heard all members.
        if self.has_greeted || !members.detector.is_warmed_up(cx.now.steady) {
            return;
        }
        self.has_greeted = true;
        if members.roster.has_classic_members() {
            cx.act(Action::Greet);
        }
    }

    /// Sends a beat: to all with `Key::Beat`, which also schedules the next one, or else as an answer to one worker.
    pub(super) fn beat(
        &mut self,
        key: Key,
        members: &Members,
        terms: &mut Terms,
        revocations: &mut RevocationSync,
        cx: &mut Context<'_>,
    ) {
        let clock = cx.local.clock.forward();
        if key == Key::Beat {
            let is_listening = members.detector.is_listening();
            let pause = if is_listening { self.interval } else { FIRST_BEATS.min(self.interval) };
            self.beat_due = cx.now.steady + pause;
            self.last_beat = cx.now.steady;
        }
        let roster = self.changes.sent; // its state after the last changes that were sent
        let beat = Beat {
            node: cx.local.id(),
            hostname: cx.local.hostname.clone(),
            term: terms.current(),
            seq: terms.next_beat(),
            interval: self.interval,
            version: roster.version,
            size: roster.size,
            digest: roster.digest,
            watchers: std::iter::once(cx.local.id()).chain(self.watchers.iter()).collect(),
            // Whether the leader knows who is alive. While a loss is unsent, followers must not trust their rosters.
            sure: members.is_certain(cx) && !self.changes.has_loss(),
            revoked: revocations.digest(cx),
            clock,
        };
        cx.send(key, Message::Beat(beat));
    }

    /// Sends a beat at the next tick, unless the last one was just sent.
    pub(super) fn beat_soon(&mut self, now: Time) {
        let soon = now.steady.max(self.last_beat + MIN_BEAT_PAUSE);
        self.beat_due = self.beat_due.min(soon);
    }

    /// Our own beat came back. Returns whether it is the first one: then this worker has to become reachable
    /// as the leader.
    pub(super) fn on_echo(&mut self, now: Time) -> bool {
        let Some(listens_from) = self.tenure.on_echo(now.steady) else { return false };
        self.watchers.on_settle(listens_from);
        true
    }

    /// Answers a request for the roster, at once or with others.
    pub(super) fn on_ask(&mut self, node: NodeId, members: &Members, terms: &Terms, cx: &mut Context<'_>) {
        if self.requests.admit_snapshot(node, self.is_behind, cx.now.steady) {
            let snapshot = members.roster.to_snapshot(cx.local.id(), terms.current());
            cx.send(Key::Node(node), Message::Snapshot(snapshot));
        }
    }

    /// Sends the roster to the workers whose requests had to wait, by one broadcast if they are many.
    fn answer_requests(&mut self, members: &Members, terms: &Terms, cx: &mut Context<'_>) {
        let Some(keys) = self.requests.take_due(&members.roster, self.slowdown(), cx.now.steady) else {
            return;
        };
        // Pending changes go before a broadcast (`Key::Change`), so that workers that lack only these need not decode
        // the roster. They also go first if the leader is behind: its beats would state an older version, and workers
        // would ask again.
        if (keys == [Key::Change] || self.is_behind) && self.changes.is_pending() {
            self.changes.send(&members.roster, terms.current(), cx);
        }
        let message = Arc::new(Message::Snapshot(members.roster.to_snapshot(cx.local.id(), terms.current())));
        for key in keys {
            cx.act(Action::Send { key, message: message.clone(), mandatory: false });
        }
    }

    /// Handles the roster of a leader that has yielded to us, once: it adds the members with slow heartbeats, and moves
    /// that leader to the end of our roster.
    pub(super) fn merge(
        &mut self,
        theirs: &Snapshot,
        members: &mut Members,
        terms: &Terms,
        cx: &mut Context<'_>,
    ) -> Result<(), MembershipError> {
        if theirs.node == cx.local.id() {
            return Ok(());
        }
        let is_former_leader =
            members.roster.hostname(theirs.node).is_some() && terms.has_led(theirs.node, theirs.term);
        let yielded = Some((theirs.node, theirs.term));
        if !is_former_leader || self.yielded == yielded {
            return Err(MembershipError::Stranger("snapshot"));
        }
        self.yielded = yielded;
        for member in &theirs.members {
            let is_known = members.roster.member(&member.hostname).is_some();
            if member.freq > SLOW_HEARTBEAT && !is_known && !members.roster.has_departed(member) {
                self.add_new(Member::clone(member), members, cx);
            }
        }
        let loser = members.roster.iter().find(|member| member.node == Some(theirs.node)).cloned();
        if let Some(loser) = loser.filter(|loser| loser.hostname != cx.local.hostname) {
            self.add(Member::clone(&loser), members, cx);
        }
        Ok(())
    }

    /// This worker stops. Where no other watcher can report it, the leader does that itself.
    pub(super) fn on_leaving(&mut self, members: &mut Members, terms: &Terms, cx: &mut Context<'_>) {
        if !self.watchers.is_empty() {
            return;
        }
        if let Some(member) = members.roster.member(&cx.local.hostname).cloned() {
            members.is_leaving = true; // so that it does not object to its own departure
            self.remove(&member, Reason::Left, members, cx);
            self.changes.send(&members.roster, terms.current(), cx);
        }
    }

    /// Goes on after a stall.
    pub(super) fn resume(&mut self, now: f64) {
        self.check_due = now;
        self.tenure.resume();
        self.beat_due = self.beat_due.max(now);
    }

    /// The hostnames of the watchers, this worker first.
    pub(super) fn watcher_names(&self, roster: &Roster, local: &LocalNode) -> Vec<Arc<str>> {
        let others = self.watchers.iter().filter_map(|node| roster.hostname(node));
        std::iter::once(local.hostname.clone()).chain(others).collect()
    }
}
