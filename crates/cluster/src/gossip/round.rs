//! One election of classic gossip, as this worker sees it. `election.rs` explains why it has one winner.
//!
//! Each `worker-elect` adds a candidate, and this worker owes one ack for it. The smallest [`Candidacy`] wins as soon as
//! no candidate is new for [`SETTLE`] seconds, and these workers have sent an ack: this one, each candidate and, until
//! [`ACK_TIMEOUT`], each member that was known at the first candidacy. To *stand* means to become a candidate.

use std::collections::{HashMap, HashSet};
use std::iter;

use celeriac_protocol::Value;

use super::members::Members;
use crate::due::due;
use crate::elect_event::Candidacy;

/// Seconds without a new candidate before a decision. This gives time to candidates that no worker knows yet, because
/// they send no heartbeats or have stalled.
const SETTLE: f64 = 0.5;
/// Seconds for which, in favour of Python's candidates, our own candidacy waits for another one and acks wait
/// for a second candidate.
const HOLD: f64 = 1.0;
/// Seconds to wait for the acks of members that are no candidates. A worker that is alive and does not answer
/// for so long has no gossip.
const ACK_TIMEOUT: f64 = 10.0;
/// Seconds until an undecided election is given up, and a decided one is forgotten.
const EXPIRE: f64 = 60.0;

#[derive(Debug)]
pub(super) struct Round {
    pub(super) opened: f64,
    /// The event counter [`Members::moment`] at the first candidacy. Only members that were known by then must ack.
    moment: Option<u64>,
    /// When the last new candidate appeared, for [`SETTLE`] seconds.
    settling: Option<f64>,
    /// Whether acks of members that are no candidates are still awaited.
    awaits_members: bool,
    candidates: HashMap<String, Candidacy>,
    acks: HashSet<String>,
    /// A worker whose ack is missing. While it is, the other acks need not be checked.
    missing: Option<String>,
    /// The number of acks to publish.
    owed: usize,
    owed_since: Option<f64>,
    /// The topic and the action of our candidacy.
    proposal: Option<(String, Value)>,
    /// When we were asked to stand, until the candidacy is published.
    held_since: Option<f64>,
    /// Whether this worker is or was a candidate.
    pub(super) stands: bool,
    /// The winner of this election. It is unrelated to the cluster's leader.
    pub(super) leader: Option<String>,
    /// The decision of an earlier election with this id. Until one of its candidates stands again, new candidates count
    /// as latecomers to that election, and this worker does not stand.
    previous: Option<Decision>,
}

#[derive(Debug)]
struct Decision {
    leader: String,
    /// Whether this worker was a candidate.
    stood: bool,
    hostnames: HashSet<String>,
}

impl Round {
    pub(super) fn new(now: f64) -> Self {
        Round {
            opened: now,
            moment: None,
            settling: None,
            awaits_members: true,
            candidates: HashMap::new(),
            acks: HashSet::new(),
            missing: None,
            owed: 0,
            owed_since: None,
            proposal: None,
            held_since: None,
            stands: false,
            leader: None,
            previous: None,
        }
    }

    /// Begins a new election if this one is decided. Of several decisions, the first counts.
    pub(super) fn reopen(&mut self, now: f64) {
        let Some(leader) = self.leader.take() else { return };
        let hostnames = self.candidates.drain().map(|(hostname, _)| hostname).collect();
        let previous = Decision { leader, stood: self.stands, hostnames };
        *self = Round { previous: Some(self.previous.take().unwrap_or(previous)), ..Round::new(now) };
    }

    /// Makes this worker a candidate. If the decision was made without it, returns the winner instead.
    ///
    /// The published candidacy comes back and counts like any other.
    pub(super) fn stand(&mut self, topic: String, action: Value, now: f64) -> Result<(), String> {
        // A worker that stood in the earlier election is no latecomer to it, so this is a new election.
        self.previous = self.previous.take().filter(|previous| !previous.stood);
        if let Some(previous) = &self.previous {
            return Err(previous.leader.clone());
        }
        self.stands = true;
        self.proposal = Some((topic, action));
        self.held_since = Some(now);
        Ok(())
    }

    /// Adds a candidate, which needs an ack.
    pub(super) fn add_candidate(&mut self, hostname: &str, candidacy: Candidacy, moment: u64, now: f64) {
        self.moment.get_or_insert(moment);
        self.owed += 1;
        self.owed_since.get_or_insert(now);
        self.previous = self.previous.take().filter(|previous| !previous.hostnames.contains(hostname));
        if self.candidates.insert(hostname.to_owned(), candidacy).is_none() {
            self.settling = Some(now);
        }
    }

    pub(super) fn add_ack(&mut self, hostname: &str) {
        if self.leader.is_none() && !self.acks.contains(hostname) {
            self.acks.insert(hostname.to_owned());
        }
    }

    /// A worker is gone. If it had sent an ack, others may have decided for it, so it remains a candidate.
    pub(super) fn remove_silent(&mut self, hostname: &str) {
        if self.leader.is_none() && !self.acks.contains(hostname) {
            self.candidates.remove(hostname);
        }
    }

    /// The topic and action of our candidacy, if it has to be published now.
    pub(super) fn take_candidacy(&mut self, members: &Members, now: f64) -> Option<(String, Value)> {
        let since = self.held_since?;
        // `is_one_foreign`: the only other member is not celeriac's.
        let lets_python_go_first = !members.are_all_celeriac() && !members.is_one_foreign();
        // Going second, ours gets a later clock and loses. A lone Python worker decides early, so it needs ours now.
        if lets_python_go_first && self.candidates.is_empty() && !due(since, HOLD, now) {
            return None;
        }
        self.held_since = None;
        self.proposal.clone()
    }

    pub(super) fn take_owed(&mut self, members: &Members, now: f64) -> usize {
        // A Python candidate raises if it has all acks while it knows no other candidate.
        let held = self.candidates.len() < 2
            && self.leader.is_none()
            && !members.are_all_celeriac()
            && self.owed_since.is_some_and(|since| !due(since, HOLD, now));
        if held {
            return 0;
        }
        self.owed_since = None;
        std::mem::take(&mut self.owed)
    }

    /// Decides if that is possible now. Returns whether it has.
    pub(super) fn decide(&mut self, me: &str, members: &Members, now: f64) -> bool {
        if self.leader.is_some() {
            return false;
        }
        self.settling = self.settling.filter(|since| !due(*since, SETTLE, now));
        if self.awaits_members && due(self.opened, ACK_TIMEOUT, now) {
            self.awaits_members = false;
            self.missing = None;
        }
        if self.settling.is_some() || !self.is_complete(me, members) {
            return false;
        }
        self.leader = self.candidates.values().min().map(|first| first.name.clone());
        self.acks = HashSet::new();
        self.leader.is_some()
    }

    /// The topic and action to run, if this worker has won.
    pub(super) fn take_proposal(&mut self, me: &str) -> Option<(String, Value)> {
        let proposal = self.proposal.take();
        proposal.filter(|_| self.leader.as_deref() == Some(me))
    }

    /// Whether this worker is a candidate and waits for the decision.
    pub(super) fn is_ours(&self) -> bool {
        self.stands && self.leader.is_none()
    }

    pub(super) fn is_expired(&self, now: f64) -> bool {
        due(self.opened, EXPIRE, now)
    }

    /// The number of hostnames that this round stores, by which its memory is bounded.
    pub(super) fn names(&self) -> usize {
        let previous = self.previous.as_ref().map_or(0, |previous| previous.hostnames.len());
        self.candidates.len() + self.acks.len() + previous
    }

    pub(super) fn next_timeout(&self) -> f64 {
        let has_ack_timeout = self.awaits_members && self.leader.is_none();
        let times = [
            self.settling.map(|since| since + SETTLE),
            self.held_since.map(|since| since + HOLD),
            self.owed_since.map(|since| since + HOLD),
            has_ack_timeout.then_some(self.opened + ACK_TIMEOUT),
        ];
        times.into_iter().flatten().fold(self.opened + EXPIRE, f64::min)
    }

    /// Whether all required acks are there: ours, the candidates', and those of the members at the first candidacy.
    fn is_complete(&mut self, me: &str, members: &Members) -> bool {
        let Some(moment) = self.moment else { return false };
        let must_ack = |name: &str| {
            name == me
                || self.candidates.contains_key(name)
                || (self.awaits_members && members.was_there(name, moment))
        };
        if self.missing.as_deref().is_some_and(|name| must_ack(name) && !self.acks.contains(name)) {
            return false;
        }
        let others = members.since(moment).filter(|_| self.awaits_members);
        let mut all = iter::once(me).chain(self.candidates.keys().map(String::as_str)).chain(others);
        self.missing = all.find(|name| !self.acks.contains(*name)).map(str::to_owned);
        self.missing.is_none()
    }
}
