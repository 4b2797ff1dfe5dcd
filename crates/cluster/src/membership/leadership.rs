//! Whether this worker leads or follows, and the transitions between the two. The leader keeps the *roster*, the list
//! of members, and broadcasts periodic *beats*. A *term* is the numbered time in which one worker leads. A *probe* asks
//! whether there is a leader, and a *roll call* asks all members for a sign of life. A new leader is *established* when
//! no rival has objected to its first beat. `members.detector` finds the members whose heartbeats have stopped.
//! `Subscriptions` are for the `events` of all workers, for messages to all `watchers`, and for those to the leader.
//!
//! A follower becomes the leader ([`Leadership::claim`]) when the search for a silent leader finds none, or
//! at once when the leader has named it as its successor and announces that it stops. A leader becomes a
//! follower when it yields to another one ([`Leadership::follow`]), when its own heartbeats do not come back, when it
//! stops, and after each reconnect.

use super::action::{Action, Subscriptions};
use super::config::Time;
use super::context::{Context, LocalNode};
use super::error::MembershipError;
use super::follower::Follower;
use super::leader::Leader;
use super::leader::contest::{self, Verdict};
use super::members::Members;
use super::message::{Beat, Change, Key, Message, Snapshot};
use super::revocation_sync::RevocationSync;
use super::role::Role;
use super::terms::Terms;
use crate::node_id::NodeId;

/// What an established leader consumes.
const LEADER_SUBSCRIPTIONS: Subscriptions = Subscriptions { events: true, watchers: true, lead: true };
/// What a leader consumes until it is established.
const NEW_LEADER_SUBSCRIPTIONS: Subscriptions = Subscriptions { events: false, ..LEADER_SUBSCRIPTIONS };

#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) role: Role,
    pub(super) terms: Terms,
    /// Decides when a follower compares its revoked task ids with the leader's.
    pub(super) revocations: RevocationSync,
    /// What [`Action::Listen`] asked for last.
    pub(super) subscriptions: Subscriptions,
    /// Whether the broker opened this worker's queue without delay, so that few other workers can be starting.
    pub(super) is_quiet_start: bool,
}

impl Leadership {
    pub(super) fn new(local: &LocalNode, now: Time) -> Self {
        Leadership {
            role: Role::Follower(Box::new(Follower::new(now.steady, local.config.beat))),
            terms: Terms::default(),
            subscriptions: Subscriptions::default(),
            is_quiet_start: false,
            revocations: RevocationSync::default(),
        }
    }

    /// The connection is new. Roster and term remain, but a worker that led has to wait for beats like the
    /// others.
    pub(super) fn on_connected(&mut self, members: &mut Members, cx: &Context<'_>) {
        self.subscriptions = Subscriptions::default();
        members.detector.stop();
        self.step_down(cx);
    }

    /// Asks for a leader at once if there has never been one.
    pub(super) fn probe_first(&mut self, cx: &mut Context<'_>) {
        if let Role::Follower(follower) = &mut self.role
            && self.terms.is_first()
        {
            follower.search.probe(cx);
        }
    }

    /// Takes the leadership in a new term. A watcher subscribes as the leader at once; others in `on_echo`.
    pub(super) fn claim(&mut self, members: &mut Members, cx: &mut Context<'_>) {
        self.terms.claim();
        members.on_claim(self.terms.current(), cx);
        self.revocations.on_claim();
        let is_watching = self.subscriptions.events;
        let mut leader = Leader::new(is_watching, members, cx);
        leader.choose_watchers(members, cx.now);
        if is_watching {
            self.subscribe(LEADER_SUBSCRIPTIONS, members, cx);
        }
        self.terms.report_leader(cx.local.id(), cx.local.hostname.clone(), cx);
        leader.beat(Key::Beat, members, &mut self.terms, &mut self.revocations, cx);
        leader.remove_left(members, cx); // those that left while this worker only watched
        self.role = Role::Leader(Box::new(leader));
    }

    /// Handles a leader's beat. Returns whether this worker follows another leader than before.
    pub(super) fn on_beat(
        &mut self,
        beat: &Beat,
        members: &mut Members,
        cx: &mut Context<'_>,
    ) -> Result<bool, MembershipError> {
        if beat.node == cx.local.id() {
            self.on_echo(beat, members, cx);
            return Ok(false);
        }
        self.terms.check_order(beat)?;
        let verdict = match &self.role {
            Role::Leader(leader) => {
                contest::judge(beat, leader.tenure.is_established(), members, &mut self.terms, cx)?
            }
            Role::Follower(follower) => {
                follower.judge(beat, members, &mut self.terms, cx)?;
                Verdict::Yield
            }
        };
        self.terms.record(beat);
        cx.local.clock.adjust(beat.clock);
        // Against a rival, a leader yields, shows that it leads (`Oppose`), or goes on in a higher term (`Raise`).
        match (&mut self.role, verdict) {
            (Role::Follower(_), _) | (_, Verdict::Yield) => return Ok(self.follow(beat, members, cx)),
            (Role::Leader(leader), Verdict::Oppose) => leader.beat_soon(cx.now),
            (Role::Leader(leader), Verdict::Raise) => {
                self.terms.raise_above(beat.term);
                members.on_raise(self.terms.current(), cx);
                leader.beat_soon(cx.now);
                self.terms.report_leader(cx.local.id(), cx.local.hostname.clone(), cx);
            }
        }
        Ok(false)
    }

    /// Our own beat came back, so the others have it too. `leader.on_echo` is true the first time.
    fn on_echo(&mut self, beat: &Beat, members: &mut Members, cx: &mut Context<'_>) {
        if let Role::Leader(leader) = &mut self.role
            && beat.term == self.terms.current()
            && leader.on_echo(cx.now)
        {
            self.subscribe(NEW_LEADER_SUBSCRIPTIONS, members, cx);
        }
    }

    /// Follows the sender of a beat. A leader that yields sends its roster to the winner. Returns whether the
    /// leader is new.
    fn follow(&mut self, beat: &Beat, members: &mut Members, cx: &mut Context<'_>) -> bool {
        let is_new_leader = beat.term != self.terms.current() || !self.role.is_led_by(beat.node);
        if let Role::Leader(leader) = &self.role {
            if leader.tenure.is_established() {
                let roster = members.roster.to_snapshot(cx.local.id(), self.terms.current());
                cx.send(Key::Node(beat.node), Message::Snapshot(roster));
            }
            self.step_down(cx);
        }
        self.terms.follow(beat.term);
        members.detector.end_roll_call();
        if is_new_leader {
            members.hold_reports(cx); // the new leader may not have heard all members yet
        }
        let is_up_to_date = members.compare(beat, is_new_leader);
        if let Role::Follower(follower) = &mut self.role {
            follower.on_beat(beat, is_new_leader, cx.now.steady);
            follower.on_compared(is_up_to_date, &members.roster, cx);
        }
        self.revocations.on_beat(beat, cx);
        let watches = members.can_watch(cx) && beat.watchers.contains(&cx.local.id());
        self.subscribe(Subscriptions { events: watches, watchers: watches, lead: false }, members, cx);
        self.terms.report_leader(beat.node, beat.hostname.clone(), cx);
        is_new_leader
    }

    /// Stops leading. The subscriptions remain until the next beat.
    fn step_down(&mut self, cx: &Context<'_>) {
        self.role = Role::Follower(Box::new(Follower::new(cx.now.steady, cx.local.config.beat)));
    }

    /// This worker has announced that it stops: another one has to lead.
    pub(super) fn retire(&mut self, members: &mut Members, cx: &mut Context<'_>) {
        if let Role::Leader(leader) = &mut self.role {
            leader.on_leaving(members, &self.terms, cx);
            self.step_down(cx);
        }
        members.is_leaving = true;
    }

    fn subscribe(&mut self, wanted: Subscriptions, members: &mut Members, cx: &mut Context<'_>) {
        if self.subscriptions != wanted {
            if !wanted.events {
                members.detector.stop();
            }
            self.subscriptions = wanted;
            cx.act(Action::Listen(wanted));
        }
    }

    /// Does everything that is due. Returns whether this worker has taken the leadership.
    pub(super) fn tick(&mut self, members: &mut Members, cx: &mut Context<'_>) -> bool {
        let Role::Follower(follower) = &mut self.role else {
            self.tick_leader(members, cx);
            return false;
        };
        follower.ask_for_snapshot(cx);
        // A *starved* leader is too slow to notice a crash, so this follower replaces it.
        let is_leader_starved = follower.watch_leader(members, cx);
        self.revocations.tick(follower.leader_key(), cx);
        let calls_roll = follower.call_roll(members, cx);
        let claims = is_leader_starved || follower.look_for_leader(members, &self.terms, cx);
        if calls_roll {
            self.subscribe(Subscriptions { events: true, ..self.subscriptions }, members, cx);
        }
        if claims {
            self.claim(members, cx);
        }
        claims
    }

    fn tick_leader(&mut self, members: &mut Members, cx: &mut Context<'_>) {
        // A leader that stops receiving its own heartbeats cannot watch others, so after a while it `must_end`.
        let hears_itself = members.hears_itself(cx);
        // `settle` is true at the moment when this leader becomes established.
        if let Role::Leader(leader) = &mut self.role
            && leader.tenure.settle(cx.now.steady)
        {
            self.subscribe(LEADER_SUBSCRIPTIONS, members, cx);
        }
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.tenure.must_end(hears_itself, cx.now.steady) {
            self.step_down(cx);
            self.subscribe(Subscriptions::default(), members, cx);
        } else {
            leader.tick(hears_itself, members, &mut self.terms, &mut self.revocations, cx);
        }
    }

    /// When [`Leadership::tick`] is due.
    pub(super) fn next_timeout(&self, members: &Members) -> f64 {
        match &self.role {
            Role::Follower(follower) => follower.next_timeout(members.is_leaving),
            Role::Leader(leader) => leader.next_timeout(),
        }
    }

    /// Starts all deadlines again after a stall.
    pub(super) fn resume(&mut self, now: Time) {
        match &mut self.role {
            Role::Follower(follower) => follower.resume(now.steady, self.terms.is_first()),
            Role::Leader(leader) => leader.resume(now.steady),
        }
    }

    /// The broker has ended a pause. Returns whether this worker leads: it then treats the pause as a stall.
    pub(super) fn on_unblocked(&mut self, now: Time) -> bool {
        if let Role::Follower(follower) = &mut self.role {
            follower.on_unblocked(now.steady);
        }
        self.role.is_leader()
    }

    /// The broker has accepted a probe. `is_alone`: it was so quick that few other workers can be starting.
    pub(super) fn on_accepted(&mut self, cx: &Context<'_>) {
        if let Role::Follower(follower) = &mut self.role {
            let is_alone = self.is_quiet_start && follower.search.is_broker_idle(cx.now.steady);
            follower.on_accepted(is_alone, cx);
        }
    }

    /// A probe had no receiver. Returns whether this worker has taken the leadership. If it starts alone on an idle
    /// broker, it waits less long for objections (`settles_early`).
    pub(super) fn on_returned(&mut self, members: &mut Members, cx: &mut Context<'_>) -> bool {
        let Role::Follower(follower) = &mut self.role else { return false };
        let is_alone =
            self.terms.is_first() && self.is_quiet_start && follower.search.is_broker_idle(cx.now.steady);
        let claims = follower.on_returned(is_alone, members, &self.terms, cx);
        if claims {
            self.claim(members, cx);
            if let Some(leader) = self.leader_mut().filter(|_| is_alone) {
                leader.tenure.settles_early = true;
            }
        }
        claims
    }

    pub(super) fn on_change(
        &mut self,
        change: &Change,
        members: &mut Members,
        cx: &mut Context<'_>,
    ) -> Result<(), MembershipError> {
        match &mut self.role {
            _ if change.node == cx.local.id() => Ok(()),
            Role::Follower(follower) => follower.on_change(change, members, &self.terms, cx),
            Role::Leader(_) => Err(MembershipError::Stranger("change")),
        }
    }

    /// A whole roster: our leader's, or that of a leader that has yielded to us.
    pub(super) fn on_snapshot(
        &mut self,
        snapshot: &Snapshot,
        members: &mut Members,
        cx: &mut Context<'_>,
    ) -> Result<(), MembershipError> {
        match &mut self.role {
            Role::Follower(follower) => follower.on_snapshot(snapshot, members, &self.terms, cx),
            Role::Leader(leader) => leader.merge(snapshot, members, &self.terms, cx),
        }
    }

    /// Whether a roster of this node, term and version has to be read.
    pub(super) fn needs_snapshot(&self, state: (NodeId, u64, u64), members: &Members) -> bool {
        match &self.role {
            Role::Follower(follower) => follower.needs_snapshot(state, members, &self.terms),
            Role::Leader(_) => true,
        }
    }

    /// A request for the roster, or the answer to a roll call.
    pub(super) fn on_ask(&mut self, node: NodeId, members: &mut Members, cx: &mut Context<'_>) {
        members.detector.on_answer(node, &members.roster);
        if let Role::Leader(leader) = &mut self.role {
            leader.on_ask(node, members, &self.terms, cx);
        }
    }

    /// The question whether there is a leader. To a follower it is a part of a roll call.
    pub(super) fn on_probe(&mut self, node: NodeId, members: &Members, cx: &mut Context<'_>) {
        match &mut self.role {
            Role::Follower(follower) => follower.on_probe(node, members, cx),
            Role::Leader(leader) if members.hears_itself(cx) => {
                leader.beat(Key::Node(node), members, &mut self.terms, &mut self.revocations, cx);
            }
            Role::Leader(_) => {}
        }
    }

    pub(super) fn leader_mut(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Follower(_) => None,
            Role::Leader(leader) => Some(leader),
        }
    }

    /// Whether the leader knows who is alive, and our roster equals the leader's.
    pub(super) fn is_certain(&self, members: &Members, cx: &Context<'_>) -> bool {
        match &self.role {
            Role::Follower(follower) => follower.is_certain(members, &self.terms, cx.now.steady),
            Role::Leader(_) => members.is_certain(cx),
        }
    }
}
