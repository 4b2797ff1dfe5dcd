//! What a worker knows about the members, whether it leads or follows.
//!
//! Every change of the *roster*, the leader's list of members, goes through [`Members`]. It keeps the failure detector
//! in step, and reports each joining and each end to callbacks and logs once. A new leader may not have heard everybody
//! yet, so reports of members that its roster lacks are *held* for a while. A *beat* is the leader's periodic
//! broadcast, with the version, size and hash (`digest`) of its roster. A *snapshot* is a whole roster, and a *term*
//! the numbered time in which one worker leads. An *incarnation* tells apart the processes that have had one hostname.

use std::sync::Arc;

use super::action::Action;
use super::context::Context;
use super::failure_detector::FailureDetector;
use super::limits::MAX_MEMBERS;
use super::member::{Departure, Member, MemberChange, Reason};
use super::message::{Beat, Snapshot};
use super::notification_log::{ABSENCE_GRACE, NotificationLog};
use super::roster::Roster;
use crate::node_id::NodeId;

/// Seconds until held-back reports are looked at again while it is unclear who is alive.
const RECHECK: f64 = 1.0;

/// The roster, the members' heartbeats, and what was reported about them.
#[derive(Debug, Default)]
pub(super) struct Members {
    pub(super) roster: Roster,
    pub(super) detector: FailureDetector,
    notifications: NotificationLog,
    /// The term and the leader whose roster ours equals, but for changes that were missed since.
    synced: Option<(u64, NodeId)>,
    /// This worker has announced that it stops: it neither watches nor objects to its own departure.
    pub(super) is_leaving: bool,
    has_reported_full: bool,
}

impl Members {
    /// Applies one change, and reports it unless that was done before.
    pub(super) fn apply(&mut self, change: &MemberChange, cx: &mut Context<'_>) {
        self.roster.apply(change);
        match change {
            MemberChange::Joined(member) => {
                // A full roster does not accept it.
                let is_listed =
                    self.roster.member(&member.hostname).is_some_and(|known| Arc::ptr_eq(known, member));
                let is_other = member.hostname != cx.local.hostname;
                if is_listed && is_other && self.notifications.on_joined(member) {
                    cx.act(Action::Joined(member.clone()));
                }
            }
            MemberChange::Gone(departure) => self.on_departed(departure, cx),
        }
    }

    fn on_departed(&mut self, departure: &Departure, cx: &mut Context<'_>) {
        if departure.hostname != cx.local.hostname {
            self.detector.on_departed(&departure.hostname, cx.now.steady);
            if let Some(member) = self.notifications.on_departed(departure) {
                report_gone(member, departure.reason, cx);
            }
            return;
        }
        // The leader believes that this worker is gone. If that is about this process and wrong, announce it again.
        let is_ours = departure.incarnation == cx.local.config.incarnation;
        if is_ours && !self.roster.lists(departure) && !self.is_leaving {
            cx.act(Action::Announce);
        }
    }

    /// Numbers a worker and adds it to the roster. Returns the change; `None` when the roster is full.
    pub(super) fn add(&mut self, member: Member, cx: &mut Context<'_>) -> Option<MemberChange> {
        let is_new = self.roster.member(&member.hostname).is_none();
        if is_new && self.roster.is_full() {
            if !std::mem::replace(&mut self.has_reported_full, true) {
                cx.act(Action::Crowded { limit: MAX_MEMBERS });
            }
            return None;
        }
        let member = Member { number: self.roster.next_number(), ..member };
        let change = MemberChange::Joined(Arc::new(member));
        self.apply(&change, cx);
        Some(change)
    }

    /// This worker begins to lead by the roster that it has. Members that are missing there get time to be heard.
    pub(super) fn on_claim(&mut self, term: u64, cx: &Context<'_>) {
        // Versions count from 0 in each term, which also discards a forged one.
        self.roster.set_version(0);
        self.synced = Some((term, cx.local.id()));
        self.detector.on_claim(&self.roster, cx.now.steady);
        self.add_local(cx);
        self.hold_reports(cx);
    }

    /// A leader must be a member of its own roster, unless it sends no heartbeats.
    fn add_local(&mut self, cx: &Context<'_>) {
        let known = self.roster.member(&cx.local.hostname);
        let is_listed = known.is_some_and(|member| member.incarnation == cx.local.config.incarnation);
        if !is_listed && cx.local.config.heartbeat.is_some() {
            let member = cx.local.to_member(self.roster.next_number());
            self.roster.apply(&MemberChange::Joined(Arc::new(member)));
        }
    }

    /// This worker goes on leading, in a higher term.
    pub(super) fn on_raise(&mut self, term: u64, cx: &Context<'_>) {
        self.synced = Some((term, cx.local.id()));
    }

    /// The leader has changed. The new one may not have heard everybody yet.
    pub(super) fn hold_reports(&mut self, cx: &Context<'_>) {
        self.notifications.hold(cx.now.steady + ABSENCE_GRACE);
    }

    /// Compares our roster with the leader's. Returns whether it is up to date; if not, a snapshot is needed.
    pub(super) fn compare(&mut self, beat: &Beat, is_new_leader: bool) -> bool {
        let is_equal = beat.digest == self.roster.digest() && beat.size == self.roster.len();
        let are_we_ahead = beat.version < self.roster.version();
        if is_equal && (is_new_leader || are_we_ahead) {
            // The rosters are equal, so adopt the leader's version, on which its next changes build.
            self.synced = Some((beat.term, beat.node));
            self.roster.set_version(beat.version);
        } else if !is_new_leader && are_we_ahead {
            // Our version is higher than the leader ever had, so we have applied changes that were not its own.
            self.synced = None;
        }
        self.is_synced(beat.term, beat.node) && is_equal && beat.version <= self.roster.version()
    }

    /// Whether our roster was this leader's in this term, but for changes that were missed since.
    pub(super) fn is_synced(&self, term: u64, leader: NodeId) -> bool {
        self.synced == Some((term, leader))
    }

    /// Whether our roster stems from a leader's, in any term.
    pub(super) fn has_roster(&self) -> bool {
        self.synced.is_some()
    }

    /// Replaces the roster by the leader's, and reports the differences. `hold` is given if the leader may not know
    /// yet who is alive. It is the time on the steady clock before which no absence is reported.
    pub(super) fn replace(&mut self, snapshot: &Snapshot, hold: Option<f64>, cx: &mut Context<'_>) {
        let version = self.roster.version();
        self.roster.replace(snapshot);
        self.detector.retain(&self.roster);
        self.synced = Some((snapshot.term, snapshot.node));
        self.report_absent(snapshot, version, hold, cx);
        for member in self.roster.iter() {
            if member.hostname != cx.local.hostname && self.notifications.on_listed(member, cx.now.steady) {
                cx.act(Action::Joined(member.clone()));
            }
        }
    }

    /// Reports members that the leader's roster lacks. `known_version` is that of the roster that it replaces.
    fn report_absent(
        &mut self,
        snapshot: &Snapshot,
        known_version: u64,
        hold: Option<f64>,
        cx: &mut Context<'_>,
    ) {
        // A snapshot lists departures, each with the roster's version at that time. Some members have come back since.
        let departures: Vec<_> =
            snapshot.departures.iter().filter(|(_, gone)| !self.roster.lists(gone)).collect();
        for (version, gone) in &departures {
            // A new leader may not know that a member has come back from a loss that we have seen already.
            let may_be_outdated = hold.is_some() && gone.reason == Reason::Lost && *version <= known_version;
            if !may_be_outdated {
                self.on_departed(gone, cx);
            }
        }
        for member in self.notifications.absent_from(&self.roster) {
            let departure = departures.iter().find(|(_, gone)| member.is_gone_by(gone));
            let reason = departure.map_or(Reason::Left, |(_, gone)| gone.reason);
            let listed = self.roster.member(&member.hostname);
            // The leader has missed a restart, and still lists the earlier process.
            let is_newer = listed.is_some_and(|listed| member.started_after(listed));
            if is_newer || (listed.is_none() && hold.is_some()) {
                let until = hold.unwrap_or_default().max(cx.now.steady + ABSENCE_GRACE);
                let until = until.max(self.detector.reconnect_grace_end());
                self.notifications.hold_absence(&member.hostname, reason, until);
            } else if listed.is_none() {
                self.notifications.on_absent(&member.hostname);
                report_gone(member, reason, cx);
            }
        }
    }

    /// Reports what was held back for long enough. `is_certain` states whether the leader knows who is alive,
    /// and we have its roster.
    pub(super) fn report_held(&mut self, is_certain: bool, cx: &mut Context<'_>) {
        let now = cx.now.steady;
        if !is_certain {
            return self.notifications.hold(now + RECHECK);
        }
        // These members were reported as gone, but the roster still has them.
        for member in self.notifications.take_returned(&self.roster, now) {
            cx.act(Action::Joined(member));
        }
        for (member, reason) in self.notifications.take_missing(&self.roster, now) {
            report_gone(member, reason, cx);
        }
    }

    /// When [`Members::report_held`] is due.
    pub(super) fn next_timeout(&self) -> f64 {
        self.notifications.next_timeout()
    }

    /// Whether this worker can watch and lead.
    pub(super) fn can_watch(&self, cx: &Context<'_>) -> bool {
        cx.local.config.heartbeat.is_some() && !self.is_leaving
    }

    /// Whether this worker receives its own heartbeats well enough to lead.
    pub(super) fn hears_itself(&self, cx: &Context<'_>) -> bool {
        self.detector.hears_itself(&self.roster, cx)
    }

    /// Whether this worker, as the leader, knows who is alive.
    pub(super) fn is_certain(&self, cx: &Context<'_>) -> bool {
        self.detector.knows_members(&self.roster, cx)
    }
}

fn report_gone(member: Arc<Member>, reason: Reason, cx: &mut Context<'_>) {
    cx.act(match reason {
        Reason::Left => Action::Left(member),
        Reason::Lost => Action::Lost(member),
    });
}
