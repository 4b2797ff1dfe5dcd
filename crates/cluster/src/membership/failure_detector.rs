//! The failure detector: when a member counts as lost.
//!
//! Every worker sends heartbeats. A *watcher*, one of the few that listen to them, records when it received each
//! member's last one. A member is lost when its silence lasts longer than [`SUSPICION_TIMEOUT`] of its own intervals:
//! [`FailureDetector::lost_members`]. (Workers with classic gossip decide for themselves, in
//! `Members::remove_dead` of `gossip/members.rs`.)
//!
//! A worker that replaces all watchers has no such records. It goes by its *roll call*, a request to all for a sign of
//! life ([`Attendance`]). The *roster* is the leader's list of members, and an *incarnation* identifies a process.
//!
//! Nobody concludes from a silence that it may have caused itself:
//! - A watcher judges others only while its own heartbeat, the *echo*, comes back through the same queue
//!   ([`EchoMonitor`]). If the echo is late, losses are declared later too.
//! - After a stall, or when its own heartbeat was missing, all deadlines start again
//!   ([`FailureDetector::restart`]).
//! - For 15 s after its reconnect it declares nobody lost, and until the others had time to reconnect only
//!   members that it has heard since ([`ReconnectGrace`]).
//!
//! Events can be old: they may have waited in a queue, and a RabbitMQ stream *replays* earlier ones to a new
//! subscriber. What was sent before its sender's newest `worker-online` or `worker-offline` is therefore ignored, and
//! replayed heartbeats can add a member but never extend a deadline.

mod attendance;
mod duplicates;
mod echo;
mod goodbyes;
mod leader;
mod offline_log;
mod roll_call;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use celeriac_protocol::Event;

use super::action::Action;
use super::config::Time;
use super::context::Context;
use super::member::{Member, heartbeat_interval, incarnation};
use super::roster::Roster;
use crate::heart::INTERVAL;
use crate::reconnect_grace::ReconnectGrace;
use crate::state::Drift;
use attendance::Attendance;
use duplicates::DuplicateHostnames;
use echo::{EchoMonitor, Health};
pub(super) use leader::LeaderSigns;
use offline_log::OfflineLog;

/// Seconds between two checks of a watcher for lost members.
pub(super) const CHECK_INTERVAL: f64 = 0.25;
/// A member is lost after a silence of this many of its heartbeat intervals. In simulations where one of
/// 10,000 heartbeats is 2.2 s late, 2.0 gave 26 false losses and 2.4 gave 5.
///
/// The tests read this value. In the manual, only `docs/reference/cluster.md` repeats it.
pub const SUSPICION_TIMEOUT: f64 = 2.4;
/// A replayed event of an unknown worker adds it unless the event is older than this many heartbeat intervals.
const REPLAY_MAX_AGE: f64 = 2.4;
/// A member can become a watcher while its last heartbeat is at most this many of its intervals old. This limit does
/// not remove existing watchers.
const WATCHER_MAX_SILENCE: f64 = 2.4;
/// A watcher knows all members after it has listened for this many of Celery's heartbeat intervals. If this were
/// shorter, it would still list lost members then, and report them as joined again.
const WARM_UP: f64 = SUSPICION_TIMEOUT;
/// Clocks may differ by this many seconds without a warning, as in Celery.
const MAX_DRIFT: f64 = 16.0;

/// The heartbeats that a watcher receives, and what follows from them.
#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    echo: EchoMonitor,
    members: HashMap<Arc<str>, Heartbeats>,
    /// Silence counts from this moment on, at the earliest.
    silent_since: f64,
    /// When this worker began to lead. The silence of members that it had not heard by then counts from here.
    claimed: f64,
    /// When this worker last learned that a member is gone.
    last_departure: f64,
    attendance: Attendance,
    offline: OfflineLog,
    duplicates: DuplicateHostnames,
    /// The hostnames whose clock drift was reported.
    drifted: HashSet<Arc<str>>,
    reconnect_grace: ReconnectGrace,
}

/// What was received from one member.
#[derive(Debug, Clone, Copy, Default)]
struct Heartbeats {
    /// When the last one arrived, by the monotonic clock.
    last: Option<f64>,
    /// The process that sent it.
    incarnation: Option<u64>,
    /// The timestamp of its newest `worker-online`.
    online: Option<f64>,
    /// Seconds between them, as the last one stated.
    interval: Option<f64>,
    /// The process whose last event was `worker-offline`.
    left: Option<u64>,
}

/// What an event of another worker means for the roster.
#[derive(Debug)]
pub(super) enum Observation {
    Unchanged,
    /// An unknown worker is alive.
    New(Member),
    /// A new process has taken a member's hostname.
    Restarted(Member),
}

impl FailureDetector {
    /// The events of all workers arrive from now on.
    pub(super) fn start(&mut self, now: Time) {
        self.echo = EchoMonitor::start(now);
        self.members = HashMap::new();
        self.silent_since = now.steady;
    }

    /// The events of all workers no longer arrive.
    pub(super) fn stop(&mut self) {
        self.echo.stop();
        self.attendance.end();
        self.members = HashMap::new();
    }

    /// Starts all deadlines again: every member's silence counts from now.
    pub(super) fn restart(&mut self, now: f64) {
        self.silent_since = now;
        self.echo.restart(now);
        self.attendance.end();
    }

    /// This worker is connected again after `away` seconds. Others may still be reconnecting.
    pub(super) fn on_reconnect(&mut self, now: f64, away: f64) {
        self.reconnect_grace.reconnect(now, away);
    }

    /// The members to declare lost now.
    pub(super) fn lost_members(&mut self, roster: &Roster, cx: &Context<'_>) -> Vec<Arc<Member>> {
        let (now, is_timely) = (cx.now.steady, self.can_judge(cx));
        if self.reconnect_grace.is_recent(now) {
            return Vec::new();
        }
        let may_be_reconnecting =
            |member: &Member| self.reconnect_grace.is_running(now) && !self.has_heard(&member.hostname);
        let is_lost = |member: &&Arc<Member>| {
            member.hostname != cx.local.hostname
                && self.is_overdue(member, is_timely, now)
                && !may_be_reconnecting(member)
        };
        roster.iter().filter(is_lost).cloned().collect()
    }

    /// Whether a member's heartbeats have stopped. Silence that lasted until our last echo was sent counts however slow
    /// the queue is. Silence until now, or a missed roll call, counts only if our echoes are on time (`is_timely`).
    fn is_overdue(&self, member: &Member, is_timely: bool, now: f64) -> bool {
        let (last, timeout) = self.deadline(member);
        let is_silent_despite_lag = self.echo.certain_silence(last) > timeout;
        let seems_silent = self.is_silent(member, now) || self.attendance.is_absent(member, &self.echo, now);
        is_silent_despite_lag || (is_timely && seems_silent)
    }

    fn is_silent(&self, member: &Member, now: f64) -> bool {
        let (last, timeout) = self.deadline(member);
        now - last.max(self.silent_since) > timeout
    }

    /// When a member was heard last, and its suspicion timeout.
    fn deadline(&self, member: &Member) -> (f64, f64) {
        let Heartbeats { last, interval, .. } =
            self.members.get(&member.hostname).copied().unwrap_or_default();
        (last.unwrap_or(self.claimed), SUSPICION_TIMEOUT * interval.unwrap_or(member.freq))
    }

    /// Whether this worker receives its own heartbeats well enough to judge others. After a gap, others'
    /// heartbeats may be missing as well, so that all deadlines start again.
    fn can_judge(&mut self, cx: &Context<'_>) -> bool {
        let (interval, now) = (cx.local.heartbeat_interval(), cx.now.steady);
        if self.echo.is_overdue(interval, now) {
            self.attendance.end();
        }
        match self.echo.check(interval, now) {
            Health::Deaf => return false,
            // The wait for the first echo is such a gap too, but does not end a roll call.
            Health::Recovered => self.silent_since = now,
            Health::Good => {}
        }
        true
    }

    /// Handles an event of this worker's hostname. Returns whether it is our own that came back; otherwise
    /// another worker has our hostname.
    pub(super) fn observe_own(&mut self, event: &Event, cx: &mut Context<'_>) -> bool {
        if incarnation(event) != cx.local.config.incarnation {
            // The events of a process that stopped before we started may still arrive.
            let is_current = !self.is_replay() && event.subject() != "offline";
            if is_current && self.duplicates.report(&cx.local.hostname) {
                cx.act(Action::Twins(cx.local.hostname.clone()));
            }
            return false;
        }
        if self.echo.on_echo(event.timestamp, cx.local.heartbeat_interval(), cx.now) {
            // Everything before the first echo may have been a replay.
            self.silent_since = cx.now.steady;
        }
        true
    }

    /// Handles any event of another worker but `worker-offline`. Only a leader records restarts and adds
    /// workers, so that others never get `New`.
    pub(super) fn observe(
        &mut self,
        event: &Event,
        roster: &Roster,
        is_leader: bool,
        cx: &mut Context<'_>,
    ) -> Observation {
        self.echo.on_other(cx.now.steady);
        let Some(sender) = Member::from_event(event) else { return Observation::Unchanged };
        if self.offline.is_before(event, sender.incarnation) {
            return Observation::Unchanged;
        }
        // A sign of life answers the roll call.
        if self.may_be_recent(event, cx.now) {
            self.attendance.excuse(&event.hostname);
        }
        let Some(known) = roster.member(&event.hostname).cloned() else {
            let is_new = is_leader && !self.is_outdated(event, &sender, roster, cx.now);
            return if is_new { Observation::New(sender) } else { Observation::Unchanged };
        };
        if known.incarnation == sender.incarnation {
            self.on_heartbeat(event, &known, cx.now.steady);
        } else if !self.duplicates.is_successor(event, &sender, &known, is_leader) {
            // The sender is no restart of the member, so two live processes (*twins*) share the hostname.
            if self.duplicates.report(&known.hostname) {
                cx.act(Action::Twins(known.hostname.clone()));
            }
        } else if is_leader {
            self.duplicates.on_restart(&known);
            self.forget(&known.hostname);
            self.record(&known.hostname, cx.now.steady);
            return Observation::Restarted(sender);
        }
        Observation::Unchanged
    }

    fn on_heartbeat(&mut self, event: &Event, member: &Member, now: f64) {
        self.of(&member.hostname).left = None;
        if !self.is_replay() {
            if !self.has_heard(&member.hostname) {
                // This member has only just come back, so a busy broker may keep further ones waiting.
                self.reconnect_grace.extend(now);
            }
            self.record(&member.hostname, now);
            self.of(&member.hostname).incarnation = Some(member.incarnation);
        }
        if event.subject() == "online" {
            let online = &mut self.of(&member.hostname).online;
            *online = Some(online.map_or(event.timestamp, |known| known.max(event.timestamp)));
        }
        if let Some(interval) = heartbeat_interval(event) {
            self.of(&member.hostname).interval = Some(interval);
        }
    }

    /// Whether an event of an unknown worker is too old to prove that it is alive.
    fn is_outdated(&self, event: &Event, sender: &Member, roster: &Roster, now: Time) -> bool {
        if self.is_replay() && now.wall - event.timestamp > REPLAY_MAX_AGE * sender.freq {
            return true;
        }
        // In a lagging queue, the event may be older than its sender's departure, of which a faster leader has told us.
        // Only a `worker-online` that was sent after the last departure is certainly new.
        let is_before_departure = self.echo.sent().is_none_or(|sent| sent < self.last_departure);
        let may_be_old = self.echo.is_lagging() && (event.subject() != "online" || is_before_departure);
        may_be_old && roster.has_departed(sender)
    }

    /// The first drift of a worker's clock that deserves a warning. The time that its event waited in our
    /// queue does not count.
    pub(super) fn drift(&mut self, event: &Event, now: Time) -> Option<Drift> {
        let drift = Drift {
            hostname: event.hostname.as_str().into(),
            timestamp: event.timestamp,
            local_received: now.wall - self.echo.lag(),
        };
        let is_drift = self.echo.knows_lag(now.steady) && drift.seconds() > MAX_DRIFT;
        (is_drift && self.drifted.insert(drift.hostname.clone())).then_some(drift)
    }

    pub(super) fn record(&mut self, hostname: &Arc<str>, now: f64) {
        self.of(hostname).last = Some(now);
    }

    pub(super) fn on_departed(&mut self, hostname: &str, now: f64) {
        self.last_departure = now;
        self.forget(hostname);
        self.duplicates.forget(hostname);
    }

    /// This worker begins to lead. What it has heard as a watcher still counts, so that the previous leader
    /// and those that died with it are lost in time.
    pub(super) fn on_claim(&mut self, roster: &Roster, now: f64) {
        self.claimed = now;
        for (hostname, heartbeats) in &mut self.members {
            let is_restarted =
                roster.member(hostname).map(|member| member.incarnation) != heartbeats.incarnation;
            // These heartbeats came from another process than the roster's, whose silence counts from now.
            if is_restarted && heartbeats.last.is_some() {
                heartbeats.last = Some(now);
            }
        }
        self.duplicates.on_claim();
    }

    pub(super) fn retain(&mut self, roster: &Roster) {
        self.members.retain(|hostname, _| roster.member(hostname).is_some());
        self.drifted.retain(|hostname| roster.member(hostname).is_some());
    }

    /// Whether the events of all workers arrive.
    pub(super) fn is_listening(&self) -> bool {
        self.echo.is_listening()
    }

    /// Whether the arriving events were sent before we listened, as far as we know. They prove nobody alive.
    pub(super) fn is_replay(&self) -> bool {
        self.echo.is_replay()
    }

    /// Whether this worker receives its own heartbeats well enough to lead.
    pub(super) fn hears_itself(&self, roster: &Roster, cx: &Context<'_>) -> bool {
        self.echo.can_lead(cx.local.heartbeat_interval(), roster.len(), cx.now.steady)
    }

    /// Whether this worker is behind with the heartbeats, because it or the broker is overloaded.
    pub(super) fn is_behind(&self, cx: &Context<'_>) -> bool {
        self.echo.is_overdue(cx.local.heartbeat_interval(), cx.now.steady)
    }

    /// Whether a member can become a watcher.
    pub(super) fn was_heard_lately(&self, member: &Member, now: f64) -> bool {
        let last = self.members.get(&member.hostname).and_then(|heartbeats| heartbeats.last);
        last.is_some_and(|last| now - last <= WATCHER_MAX_SILENCE * member.freq) && !self.has_left(member)
    }

    /// Whether this worker has listened for long enough to have heard every member that sends heartbeats at
    /// least as often as Celery's workers.
    pub(super) fn is_warmed_up(&self, now: f64) -> bool {
        self.echo.is_healthy() && now - self.silent_since.max(self.claimed) >= WARM_UP * INTERVAL
    }

    /// Whether this worker knows which members are alive: it is warmed up, has removed the silent ones and,
    /// after a reconnect, has heard all of them or has given them time to reconnect.
    pub(super) fn knows_members(&self, roster: &Roster, cx: &Context<'_>) -> bool {
        let is_heard = |hostname: &Arc<str>| *hostname == cx.local.hostname || self.has_heard(hostname);
        let is_overdue = |member: &Arc<Member>| {
            member.hostname != cx.local.hostname && self.is_silent(member, cx.now.steady)
        };
        self.is_warmed_up(cx.now.steady)
            && !roster.iter().any(is_overdue)
            && (!self.reconnect_grace.is_running(cx.now.steady)
                || roster.iter().all(|member| is_heard(&member.hostname)))
    }

    /// When the others have had time to reconnect.
    pub(super) fn reconnect_grace_end(&self) -> f64 {
        self.reconnect_grace.until()
    }

    fn has_heard(&self, hostname: &str) -> bool {
        self.members.get(hostname).is_some_and(|heartbeats| heartbeats.last.is_some())
    }

    fn of(&mut self, hostname: &Arc<str>) -> &mut Heartbeats {
        self.members.entry(hostname.clone()).or_default()
    }

    fn forget(&mut self, hostname: &str) {
        self.members.remove(hostname);
        self.attendance.excuse(hostname);
        self.drifted.remove(hostname);
    }
}
