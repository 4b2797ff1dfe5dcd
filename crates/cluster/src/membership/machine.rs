//! The top of the membership protocol: it routes each input to its component, and then does whatever is due. The leader
//! keeps the *roster*, the list of members, and broadcasts periodic *beats* and changes. A *snapshot* is a whole
//! roster, a *probe* asks for a beat, and a *term* is one leader's numbered tenure. The *driver* does the I/O.
//!
//! After a *stall*, in which this process did not run, it first reads the messages that have waited. Otherwise it would
//! take its own pause for the silence of others.
//!
//! A *classic* member, such as a Python worker, lacks this protocol and so has no `node` id. The *elections* are those
//! of `app.control.election`, which the leader decides. They do not choose the leader.

use std::sync::Arc;

use celeriac_protocol::Event;
use celeriac_protocol::clock::LamportClock;
use celeriac_protocol::revoked::Revoked;

use super::action::{Action, Input};
use super::config::{Config, Time};
use super::context::{Context, LocalNode};
use super::elections::{CANNOT_WIN, ClusterView, Elections};
use super::error::MembershipError;
use super::failure_detector::Observation;
use super::leadership::Leadership;
use super::member::Reason;
use super::members::Members;
use super::message::{Beat, Elected, Message};
use super::revocation_sync;
use super::roster::Roster;
use super::status::Status;
use crate::node_id::NodeId;
use crate::state::Worker;

/// A tick that is later than this, in seconds, shows that this worker has stalled.
const MAX_TICK_DELAY: f64 = 1.0;
/// Seconds after a stall in which the messages that arrived meanwhile are handled before anything is concluded.
const CATCH_UP: f64 = 0.2;

/// A worker's membership in its cluster. See the [module documentation](crate::membership).
#[derive(Debug)]
pub struct Membership {
    local: Arc<LocalNode>,
    members: Members,
    leadership: Leadership,
    elections: Elections,
    /// The end of [`CATCH_UP`] after a stall.
    catching_up_until: Option<f64>,
    last_input: Time,
}

impl Membership {
    /// A worker that has heard nobody yet. `clock` is the one that stamps its events.
    pub fn new(config: Config, clock: Arc<LamportClock>, now: Time) -> Self {
        let local = LocalNode::new(config, clock);
        Membership {
            members: Members::default(),
            leadership: Leadership::new(&local, now),
            elections: Elections::default(),
            catching_up_until: None,
            last_input: now,
            local: Arc::new(local),
        }
    }

    /// States, before [`Input::Connected`], whether the broker has opened this worker's queue without delay. Few other
    /// workers can be starting then. If there is no leader, this one leads and listens to the members at once.
    pub fn set_quiet_start(&mut self, is_quiet: bool) {
        self.leadership.is_quiet_start = is_quiet;
    }

    /// Handles an input, and returns what the driver has to do, in this order. `revoked` contains the
    /// revocations that this worker knows; those that others send are added.
    pub fn handle(&mut self, input: Input<'_>, revoked: &mut Revoked, now: Time) -> Vec<Action> {
        let idle = now.steady - self.last_input.steady;
        self.last_input = now;
        if now.steady - self.next_timeout() > MAX_TICK_DELAY {
            self.catch_up(now);
            if let Some(leader) = self.leadership.leader_mut() {
                leader.tenure.on_stall(now.steady);
            }
        }
        let mut context = Context { local: self.local.clone(), now, revoked, actions: Vec::new() };
        let cx = &mut context;
        match input {
            Input::Connected(beat) => self.on_connected(beat, idle, cx),
            Input::Listening => self.members.detector.start(now),
            Input::Event(event) => self.on_event(event, cx),
            Input::Message(message) => self.on_message(message, cx),
            // Nobody has received our probe. After a stall that may be outdated, so it is ignored then.
            Input::Returned if self.catching_up_until.is_none() => {
                let has_taken_lead = self.leadership.on_returned(&mut self.members, cx);
                self.on_leader(has_taken_lead, cx);
            }
            Input::Accepted => self.leadership.on_accepted(cx),
            Input::Unblocked => self.on_unblocked(now),
            Input::Leaving if self.leadership.role.is_leader() => {
                self.leadership.retire(&mut self.members, cx)
            }
            Input::Returned | Input::Leaving | Input::Tick => {}
            Input::Election { id, topic, action } => {
                self.elect(cx, |elections, view, actions| elections.stand(view, id, topic, action, actions));
            }
        }
        self.tick(cx);
        context.actions
    }

    /// When [`Input::Tick`] is due, in seconds of the monotonic clock.
    pub fn next_timeout(&self) -> f64 {
        if let Some(end) = self.catching_up_until {
            return end;
        }
        let timeouts = [
            self.leadership.next_timeout(&self.members),
            self.members.next_timeout(),
            self.leadership.revocations.next_timeout(),
            self.elections.next_timeout().unwrap_or(f64::MAX),
        ];
        timeouts.into_iter().fold(f64::MAX, f64::min)
    }

    /// The other members, in the order of their numbers.
    pub fn members(&self) -> impl Iterator<Item = Worker> {
        let others = self.roster().iter().filter(|member| member.hostname != self.local.hostname);
        others.map(|member| member.to_worker(self.last_input.wall))
    }

    /// The roster, this worker included.
    pub fn roster(&self) -> &Roster {
        &self.members.roster
    }

    pub fn status(&self) -> Status {
        let (lead, watchers) = self.leadership.role.leader_and_watchers(self.roster(), &self.local);
        let roster = self.roster();
        Status {
            lead,
            leads: self.leadership.role.is_leader(),
            term: self.leadership.terms.current(),
            version: roster.version(),
            digest: roster.digest(),
            watchers,
            size: roster.len(),
        }
    }

    /// Whether a snapshot by this node, of this term and version, has to be read. Others, which may be large,
    /// need not be decoded.
    pub fn needs_snapshot(&self, node: NodeId, term: u64, version: u64) -> bool {
        self.leadership.needs_snapshot((node, term, version), &self.members)
    }

    fn tick(&mut self, cx: &mut Context<'_>) {
        if self.is_catching_up(cx.now) {
            return;
        }
        let has_taken_lead = self.leadership.tick(&mut self.members, cx);
        self.on_leader(has_taken_lead, cx);
        // Delayed reports of joins and departures go out only if our roster is that of a leader who knows who is alive.
        if self.members.next_timeout() <= cx.now.steady {
            let is_certain = self.leadership.is_certain(&self.members, cx);
            self.members.report_held(is_certain, cx);
        }
        if self.elections.next_timeout().is_some_and(|due| due <= cx.now.steady) {
            self.elect(cx, |elections, view, actions| elections.tick(view, actions));
        }
    }

    /// Begins to catch up after this worker or the broker has stood still. A second stall does not put off the
    /// end, or a leader that is short of CPU time would never send a beat.
    fn catch_up(&mut self, now: Time) {
        self.catching_up_until.get_or_insert(now.steady + CATCH_UP);
    }

    /// Whether messages that arrived during a stall are still being handled. At the end, all deadlines start again.
    fn is_catching_up(&mut self, now: Time) -> bool {
        let Some(end) = self.catching_up_until else { return false };
        if now.steady < end {
            return true;
        }
        self.catching_up_until = None;
        self.members.detector.restart(now.steady);
        self.leadership.resume(now);
        false
    }

    /// The broker accepts messages again. A leader's own messages have waited, so it treats the pause as a stall.
    fn on_unblocked(&mut self, now: Time) {
        if self.leadership.on_unblocked(now) {
            self.catch_up(now);
        }
    }

    /// Begins a connection. `beat` has arrived before it, and `away` is the seconds since the last input.
    fn on_connected(&mut self, beat: Option<&Beat>, away: f64, cx: &mut Context<'_>) {
        // Term 0 means that this worker has known no leader yet.
        if self.leadership.terms.current() > 0 {
            self.members.detector.on_reconnect(cx.now.steady, away);
        }
        self.members.is_leaving = false;
        self.catching_up_until = None;
        self.leadership.revocations.on_reconnect();
        self.leadership.on_connected(&mut self.members, cx);
        if let Some(beat) = beat {
            let result = self.on_beat(beat, cx);
            report_ignored(result, cx);
        }
        self.leadership.probe_first(cx);
    }

    fn on_message(&mut self, message: &Message, cx: &mut Context<'_>) {
        if let Some(leader) = self.leadership.leader_mut() {
            leader.tenure.on_message(cx.now.steady);
        }
        let members = &mut self.members;
        let mut result = Ok(());
        match message {
            Message::Beat(beat) => result = self.on_beat(beat, cx),
            Message::Change(change) => result = self.leadership.on_change(change, members, cx),
            Message::Snapshot(snapshot) => result = self.leadership.on_snapshot(snapshot, members, cx),
            Message::Ask { node } => self.leadership.on_ask(*node, members, cx),
            // Nobody must follow a leader that has stalled for so long that it may have been replaced.
            Message::Probe { .. }
                if self.catching_up_until.is_some() && !self.leadership.role.has_beaten_lately(cx.now) => {}
            Message::Probe { node } => self.leadership.on_probe(*node, members, cx),
            Message::Compare(compare) => revocation_sync::answer(compare, &members.roster, cx),
            Message::Revokes(page) => {
                self.leadership.revocations.on_page(page, self.leadership.role.leader_key(), cx)
            }
            Message::Delta { ids } => {
                self.leadership.revocations.on_delta(ids, self.leadership.role.is_leader(), cx)
            }
            Message::Stand(stand) => {
                self.elect(cx, |elections, view, actions| elections.on_stand(view, stand, actions));
            }
            Message::Elected(elected) => result = self.on_elected(elected, cx),
        }
        report_ignored(result, cx);
    }

    fn on_beat(&mut self, beat: &Beat, cx: &mut Context<'_>) -> Result<(), MembershipError> {
        let is_new = self.leadership.on_beat(beat, &mut self.members, cx)?;
        self.on_leader(is_new, cx);
        Ok(())
    }

    /// Tells the elections when there is a new leader: it has to know the candidates.
    fn on_leader(&mut self, is_new: bool, cx: &mut Context<'_>) {
        if is_new {
            self.elect(cx, |elections, view, actions| elections.on_lead(view, actions));
        }
    }

    /// Handles a worker's event. Only watchers receive them.
    fn on_event(&mut self, event: &Event, cx: &mut Context<'_>) {
        if !self.leadership.subscriptions.events || event.group() != "worker" {
            return;
        }
        let is_own = *event.hostname == *cx.local.hostname;
        match event.subject() {
            "elect" if !is_own => self.on_classic_candidate(event, cx),
            // An app's own events do not say which process has sent them, and would look like a restart.
            subject if !matches!(subject, "online" | "heartbeat" | "offline") => {}
            _ if is_own => self.on_own_event(event, cx),
            subject => {
                if let Some(clock) = event.clock {
                    cx.local.clock.adjust(clock);
                }
                if subject == "offline" {
                    self.on_offline(event, cx);
                } else {
                    self.on_heartbeat(event, cx);
                }
            }
        }
    }

    /// Handles an event with our hostname, unless another process has sent it. A *replay* was sent before we listened.
    fn on_own_event(&mut self, event: &Event, cx: &mut Context<'_>) {
        if !self.members.detector.observe_own(event, cx) {
            return;
        }
        if event.subject() == "offline" && !self.members.detector.is_replay() {
            self.leadership.retire(&mut self.members, cx);
        } else {
            self.members.is_leaving = false;
        }
    }

    fn on_heartbeat(&mut self, event: &Event, cx: &mut Context<'_>) {
        let members = &mut self.members;
        let is_leader = self.leadership.role.is_leader();
        let observation = members.detector.observe(event, &members.roster, is_leader, cx);
        if let Some(leader) = self.leadership.leader_mut() {
            match observation {
                Observation::Unchanged => {}
                Observation::New(member) => leader.add_new(member, members, cx),
                Observation::Restarted(member) => leader.add(member, members, cx),
            }
        }
        if self.catching_up_until.is_none() && members.roster.member(&event.hostname).is_some() {
            // Warns if the sender's clock differs from ours. After a stall, the event's age would look like that.
            let drift = members.detector.drift(event, cx.now);
            cx.actions.extend(drift.map(Action::Drifted));
        }
    }

    /// A worker has announced that it stops. If it leads and has named us, we replace it at once.
    fn on_offline(&mut self, event: &Event, cx: &mut Context<'_>) {
        let members = &mut self.members;
        let Some(member) = members.detector.observe_offline(event, &members.roster) else { return };
        let can_claim = members.can_watch(cx) && self.catching_up_until.is_none();
        if let Some(leader) = self.leadership.leader_mut() {
            leader.remove(&member, Reason::Left, members, cx);
        } else if can_claim && self.leadership.role.is_successor(&event.hostname, &cx.local) {
            self.leadership.claim(members, cx);
            self.on_leader(/* is_new */ true, cx);
        }
    }

    /// Handles the `worker-elect` of a worker that elects by Celery's messages. Followers record it too, because they
    /// may become the leader. The clock `CANNOT_WIN` marks a dummy candidacy of our own leader, which is ignored.
    fn on_classic_candidate(&mut self, event: &Event, cx: &mut Context<'_>) {
        let sender = self.members.roster.member(&event.hostname);
        let is_classic = sender.is_none_or(|member| member.node.is_none());
        if is_classic && event.clock != Some(CANNOT_WIN) {
            let result =
                self.elect(cx, |elections, view, actions| elections.on_candidate(view, event, actions));
            report_ignored(result, cx);
        }
    }

    fn on_elected(&mut self, elected: &Elected, cx: &mut Context<'_>) -> Result<(), MembershipError> {
        let is_ours = self.leadership.role.is_leader() && elected.node == cx.local.id();
        if !is_ours && !self.leadership.role.is_led_by(elected.node) {
            return Err(MembershipError::Stranger("elected"));
        }
        cx.local.clock.adjust(elected.clock);
        self.elect(cx, |elections, view, actions| elections.on_elected(view, elected, actions));
        Ok(())
    }

    /// Lets the elections act on what they need to know of the cluster.
    fn elect<T>(
        &mut self,
        cx: &mut Context<'_>,
        act: impl FnOnce(&mut Elections, &ClusterView<'_>, &mut Vec<Action>) -> T,
    ) -> T {
        let roster = &self.members.roster;
        let members = || {
            let listening = roster.iter().filter(|member| member.node.is_some());
            listening.map(|member| (member.hostname.clone(), member.pid)).collect()
        };
        let view = ClusterView {
            node: self.local.id(),
            hostname: &self.local.hostname,
            pid: self.local.config.pid,
            clock: &self.local.clock,
            leads: self.leadership.role.is_leader(),
            has_leader: self.leadership.role.has_leader(cx.now),
            members: &members,
            has_classic_members: roster.has_classic_members(),
            now: cx.now.steady,
        };
        act(&mut self.elections, &view, &mut cx.actions)
    }
}

fn report_ignored(result: Result<(), MembershipError>, cx: &mut Context<'_>) {
    cx.actions.extend(result.err().map(Action::Ignored));
}
