//! The candidates of one election (`app.control.election`), as the cluster's leader counts them. To *stand* means to
//! become a candidate. An id can serve for another election once the first is decided.
//!
//! Classic candidates, Python's and celeriac's with classic gossip, elect by Celery's own messages and do not receive
//! ours. Such a candidate waits for as many acks as it knows workers, so the leader publishes one ack in the name of
//! each member that listens to the cluster's exchange. Python's candidate also raises in `sort_heap` when it knows of
//! no other one, so the leader publishes a *decoy*: a candidacy that cannot win.
//!
//! Decoy and acks are 0.3 s late on purpose, so that candidates of the same election hear of each other
//! before the first of them has its acks. A leader that is the only member listening to the exchange has
//! nothing to hold back, because classic candidates do not need its ack: its decoy is published at once.

use std::collections::HashMap;

use celeriac_protocol::Value;

use super::view::ClusterView;
use crate::membership::action::Action;
use crate::membership::limits::{MAX_CLOCK, MAX_ID};
use crate::membership::message::Stand;

/// The clock of a decoy. It is larger than any that celeriac accepts, so that no worker adopts it, and far
/// from the end of 64 bits, because Python's monitors do adopt it.
pub(crate) const CANNOT_WIN: u64 = MAX_CLOCK + MAX_CLOCK / 2;
/// Seconds without a new candidate before the decision.
const SETTLE: f64 = 0.5;
/// Seconds for a classic candidate to appear where there are classic members.
const CLASSIC_TIMEOUT: f64 = 1.0;
/// Seconds without a new classic candidate before the acks are published.
const ACK_DELAY: f64 = 0.3;
/// The most seconds by which new classic candidates delay the acks.
const MAX_ACK_DELAY: f64 = 2.0;
/// Seconds before a decoy is published.
const DECOY_DELAY: f64 = 0.3;
/// The most seconds by which new candidates delay the decision.
const MAX_DELAY: f64 = 10.0;

#[derive(Debug)]
pub(super) struct Ballot {
    opened: f64,
    topic: String,
    /// When the last new candidate appeared.
    changed: f64,
    /// The logical clocks of the candidates that sent a [`Stand`], by `HOSTNAME.PID`.
    candidates: HashMap<String, u64>,
    /// Those that elect by Celery's own messages. They remain after the decision, to recognize one that
    /// stands again.
    classic: HashMap<String, ClassicCandidate>,
    /// Whether the election is decided. New candidates are then late, or belong to the next election with
    /// this id.
    is_decided: bool,
    /// Whether classic candidates are possible, which may need a decoy.
    expects_classic: bool,
    pub(super) decoy_due: Option<f64>,
    has_sent_decoy: bool,
    acks: Option<PendingAcks>,
}

#[derive(Debug)]
struct ClassicCandidate {
    clock: u64,
    /// Whether it appeared after the decision.
    is_late: bool,
}

/// Acks that were not published yet.
#[derive(Debug)]
struct PendingAcks {
    /// The number of candidates that wait for them; 0 when they follow a decoy only.
    candidates: usize,
    since: f64,
    due: f64,
}

impl Ballot {
    pub(super) fn new(is_decided: bool, now: f64) -> Self {
        Ballot {
            opened: now,
            topic: String::new(),
            changed: now,
            candidates: HashMap::new(),
            classic: HashMap::new(),
            is_decided,
            expects_classic: false,
            decoy_due: None,
            has_sent_decoy: false,
            acks: None,
        }
    }

    /// Adds a candidate that is not classic, unless it is known.
    pub(super) fn add(&mut self, stand: &Stand, now: f64) {
        if !self.candidates.contains_key(&stand.name) {
            self.candidates.insert(stand.name.clone(), stand.clock);
            self.changed = now;
            self.set_topic(&stand.topic);
        }
    }

    pub(super) fn classic_clock(&self, name: &str) -> Option<u64> {
        self.classic.get(name).map(|candidate| candidate.clock)
    }

    /// Adds a classic candidate, or one that stands again.
    pub(super) fn add_classic(&mut self, name: String, clock: u64, topic: &str, now: f64) {
        self.classic.insert(name, ClassicCandidate { clock, is_late: self.is_decided });
        self.changed = now;
        self.set_topic(topic);
        if self.is_decided && self.acks.is_none() {
            // The candidate may have forgotten the decoy of the decided election.
            self.has_sent_decoy = false;
        }
        let acks = self.acks.get_or_insert(PendingAcks { candidates: 0, since: now, due: now });
        acks.candidates += 1;
        acks.due = (now + ACK_DELAY).min(acks.since + MAX_ACK_DELAY);
    }

    /// Publishes a decoy when classic candidates may need one and it is due.
    pub(super) fn send_decoy(&mut self, id: &str, view: &ClusterView<'_>, actions: &mut Vec<Action>) {
        self.expects_classic |= view.has_classic_members || !self.classic.is_empty();
        let is_needed = if self.is_decided { self.acks.is_some() } else { self.expects_classic };
        if is_needed && !self.has_sent_decoy && self.decoy_due.is_none() {
            let is_only_member = (view.members)().len() < 2;
            self.decoy_due = Some(if is_only_member { view.now } else { view.now + DECOY_DELAY });
        }
        if self.decoy_due.take_if(|due| *due <= view.now).is_none() {
            return;
        }
        self.has_sent_decoy = true;
        // Two real candidates need no decoy.
        if self.acks.as_ref().is_none_or(|acks| acks.candidates < 2) {
            let fields = [
                ("id", id.into()),
                ("topic", self.topic.as_str().into()),
                ("action", Value::Null),
                ("cver", Value::Int(1)), // the version of Celery's election protocol
            ];
            let fields = fields.into_iter().collect();
            let (hostname, pid) = (view.hostname.clone(), Some(i64::from(view.pid)));
            actions.push(Action::Publish {
                hostname,
                pid,
                clock: Some(CANNOT_WIN),
                kind: "worker-elect",
                fields,
            });
        }
    }

    /// Publishes one ack in the name of each member that listens to the cluster's exchange.
    pub(super) fn send_acks(&mut self, id: &str, view: &ClusterView<'_>, actions: &mut Vec<Action>) {
        self.acks = None;
        actions.extend((view.members)().into_iter().map(|(hostname, pid)| {
            let fields = [("id", id.into())].into_iter().collect();
            Action::Publish { hostname, pid, clock: None, kind: "worker-elect-ack", fields }
        }));
    }

    /// The candidate with the lowest clock, then name. If there are classic candidates, only they count.
    pub(super) fn winner(&self) -> Option<String> {
        let classic = self.classic.iter().map(|(name, candidate)| (candidate.clock, name));
        let others = self.candidates.iter().map(|(name, clock)| (*clock, name));
        let first = classic.min().or_else(|| others.min());
        first.map(|(_, name)| name.clone())
    }

    /// Marks the election as decided. If classic workers have seen only the decoy, acks are still published: a classic
    /// worker that stands late then sees that the election is over. `leads` states that this worker is the leader.
    pub(super) fn close(&mut self, leads: bool, now: f64) {
        if !leads {
            (self.acks, self.decoy_due) = (None, None);
        } else if !self.is_decided && self.has_sent_decoy && self.classic.is_empty() {
            self.acks = Some(PendingAcks { candidates: 0, since: now, due: now });
        }
        self.is_decided = true;
        self.forget_candidates();
    }

    /// Another election with the same id begins. Classic candidates that appeared since the decision may
    /// belong to it.
    pub(super) fn reopen(&mut self, now: f64) {
        let mut classic = std::mem::take(&mut self.classic);
        classic.retain(|_, candidate| std::mem::take(&mut candidate.is_late));
        *self = Ballot {
            has_sent_decoy: self.has_sent_decoy && !classic.is_empty(),
            classic,
            decoy_due: self.decoy_due,
            acks: self.acks.take(),
            ..Ballot::new(/* is_decided */ false, now)
        };
    }

    /// Starts the waits for candidates again, because this worker has become the leader.
    pub(super) fn restart(&mut self, now: f64) {
        self.opened = now;
        self.changed = now;
    }

    /// Forgets the candidates that are not classic. They repeat their candidacy to any new leader.
    pub(super) fn forget_candidates(&mut self) {
        self.candidates = HashMap::new();
    }

    pub(super) fn len(&self) -> usize {
        self.candidates.len() + self.classic.len()
    }

    /// When acks are due: after the decoy, which would be useless otherwise.
    pub(super) fn acks_due(&self) -> Option<f64> {
        self.acks.as_ref().map(|acks| self.decoy_due.map_or(acks.due, |decoy| acks.due.max(decoy)))
    }

    /// When the election is to be decided.
    pub(super) fn decision_due(&self) -> Option<f64> {
        if self.is_decided || self.len() == 0 {
            return None;
        }
        let settled = self.changed + SETTLE;
        let waits_for_classic = self.expects_classic && self.classic.is_empty();
        let classic = if waits_for_classic { self.opened + CLASSIC_TIMEOUT } else { settled };
        Some(settled.max(classic).min(self.opened + MAX_DELAY))
    }

    fn set_topic(&mut self, topic: &str) {
        if self.topic.is_empty() && topic.len() <= MAX_ID {
            self.topic = topic.to_owned();
        }
    }
}
