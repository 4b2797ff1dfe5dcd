//! Which members were reported to callbacks and logs.
//!
//! Leaders change, and a new one may know less than the one before. Still, the joining and the end of each process are
//! reported exactly once, and never in the wrong order. Differences between a new leader's roster (its list of members)
//! and what was reported are therefore held back until the leader had time to hear from everybody. An *incarnation*
//! identifies one process of a hostname.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use super::member::{Departure, Member, Reason};
use super::roster::Roster;

/// Seconds before a member is reported as gone because a new leader's roster lacks it: the leader may not have heard it
/// yet. By default a silent leader counts as dead after 6 s, so the death of the new leader is noticed first.
pub(super) const ABSENCE_GRACE: f64 = 6.5;
/// How many departures are remembered. A new leader may not know of them yet.
const MAX_DEPARTED: usize = 1_000;

/// The members that were reported as joined, and those about which a report is held back.
#[derive(Debug, Default)]
pub(super) struct NotificationLog {
    /// Reported as joined, and not as gone since.
    present: HashMap<Arc<str>, Arc<Member>>,
    /// Those of them that are in no roster: when and why they are reported as gone.
    missing: HashMap<Arc<str>, (f64, Reason)>,
    /// Reported as gone, but in the roster of a leader that may not know it: when they are reported as joined.
    returned: HashMap<Arc<str>, (f64, Arc<Member>)>,
    /// The hostnames and incarnations of the last processes that were reported as gone.
    departed: VecDeque<(Arc<str>, u64)>,
}

impl NotificationLog {
    /// A member has certainly joined, even if it was reported as gone before. Returns whether to report it.
    pub(super) fn on_joined(&mut self, member: &Arc<Member>) -> bool {
        self.departed.retain(|gone| !is_process(member, gone));
        // The time is unused: it matters only for a member in `departed`.
        self.on_listed(member, 0.0)
    }

    /// A member is in a leader's roster. Returns whether to report that it joined.
    pub(super) fn on_listed(&mut self, member: &Arc<Member>, now: f64) -> bool {
        self.returned.remove(&member.hostname);
        let reported = self.present.get(&member.hostname);
        if reported.is_some_and(|reported| reported.incarnation == member.incarnation) {
            self.missing.remove(&member.hostname);
            return false;
        }
        if reported.is_some_and(|reported| reported.started_after(member)) {
            return false;
        }
        if self.departed.iter().any(|gone| is_process(member, gone)) {
            self.returned.insert(member.hostname.clone(), (now, member.clone()));
            return false;
        }
        // Record the replaced process as gone, if any: a leader that has missed the restart may still list it.
        self.on_absent(&member.hostname);
        self.present.insert(member.hostname.clone(), member.clone());
        true
    }

    /// A member is certainly gone. Returns it if that has to be reported.
    pub(super) fn on_departed(&mut self, gone: &Departure) -> Option<Arc<Member>> {
        self.returned.remove(&gone.hostname);
        self.remember((gone.hostname.clone(), gone.incarnation));
        let is_present = self.present.get(&gone.hostname).is_some_and(|member| member.is_gone_by(gone));
        is_present.then(|| self.forget(&gone.hostname)).flatten()
    }

    /// A member is reported as gone because no roster has it. It may still come back.
    pub(super) fn on_absent(&mut self, hostname: &str) {
        if let Some(member) = self.forget(hostname) {
            self.remember((member.hostname.clone(), member.incarnation));
        }
    }

    /// The members that were reported as joined and are not in the roster, in the order of their joining.
    pub(super) fn absent_from(&self, roster: &Roster) -> Vec<Arc<Member>> {
        let is_absent = |reported: &&Arc<Member>| {
            roster.member(&reported.hostname).is_none_or(|member| member.incarnation != reported.incarnation)
        };
        let mut absent: Vec<_> = self.present.values().filter(is_absent).cloned().collect();
        absent.sort_by_key(|member| member.number);
        absent
    }

    /// Reports a member as gone no sooner than `until`, unless a roster has it again by then.
    pub(super) fn hold_absence(&mut self, hostname: &Arc<str>, reason: Reason, until: f64) {
        self.missing.entry(hostname.clone()).or_insert((until, reason)).1 = reason;
    }

    /// Holds everything back until `until`, because another leader may know better.
    pub(super) fn hold(&mut self, until: f64) {
        let missing = self.missing.values_mut().map(|(due, _)| due);
        let returned = self.returned.values_mut().map(|(due, _)| due);
        missing.chain(returned).for_each(|due| *due = due.max(until));
    }

    /// The members to report as gone now: their time is up, and the roster has no process of their hostname.
    pub(super) fn take_missing(&mut self, roster: &Roster, now: f64) -> Vec<(Arc<Member>, Reason)> {
        let mut gone = Vec::new();
        for (hostname, (due, reason)) in self.missing.iter_mut().filter(|(_, (due, _))| *due <= now) {
            match (roster.member(hostname), self.present.get(hostname)) {
                (None, Some(member)) => gone.push((member.clone(), *reason)),
                _ => *due = now + ABSENCE_GRACE,
            }
        }
        gone.iter().for_each(|(member, _)| self.on_absent(&member.hostname));
        gone.sort_by_key(|(member, _)| member.number);
        gone
    }

    /// The members to report as joined now: they were reported as gone, and a roster still has them.
    pub(super) fn take_returned(&mut self, roster: &Roster, now: f64) -> Vec<Arc<Member>> {
        let due = self.returned.extract_if(|_, (due, _)| *due <= now);
        let is_listed = |member: &Arc<Member>| {
            roster.member(&member.hostname).is_some_and(|known| known.incarnation == member.incarnation)
        };
        let mut returned: Vec<_> = due.map(|(_, (_, member))| member).filter(is_listed).collect();
        returned.sort_by_key(|member| member.number);
        returned.retain(|member| self.on_joined(member));
        returned
    }

    /// When a report that is held back is due.
    pub(super) fn next_timeout(&self) -> f64 {
        let missing = self.missing.values().map(|(due, _)| *due);
        let returned = self.returned.values().map(|(due, _)| *due);
        missing.chain(returned).fold(f64::MAX, f64::min)
    }

    fn forget(&mut self, hostname: &str) -> Option<Arc<Member>> {
        self.missing.remove(hostname);
        self.present.remove(hostname)
    }

    fn remember(&mut self, gone: (Arc<str>, u64)) {
        if !self.departed.contains(&gone) {
            self.departed.push_back(gone);
        }
        if self.departed.len() > MAX_DEPARTED {
            self.departed.pop_front();
        }
    }
}

fn is_process(member: &Member, (hostname, incarnation): &(Arc<str>, u64)) -> bool {
    member.hostname == *hostname && member.incarnation == *incarnation
}
