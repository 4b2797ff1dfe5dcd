//! Elections (`app.control.election`) by Celery's own messages. To *stand* means to become a candidate. A *round* is
//! the state of one election, and a worker's *roster* is the list of the workers that it knows.
//!
//! A candidate publishes one `worker-elect`, and each worker that receives it publishes one
//! `worker-elect-ack`. The candidate with the smallest (clock, `HOSTNAME.PID`) wins and runs the action.
//! Celery decides after as many acks as it knows workers, whoever sent them, so that two candidates may both
//! win, or none. Here a candidate decides when *each* known worker and each candidate that it has heard has
//! sent an ack.
//!
//! # Why there is one winner
//!
//! Let W be the smallest candidate. If W had sent an ack in this election before it became a candidate, it
//! would have received another candidacy and set its clock past that one, and so would not be the smallest.
//! Its `worker-elect` is therefore the first event that it published in this election. Each channel keeps its
//! order, so that whoever has an ack of W also knows that W is a candidate. Everybody waits for W's ack
//! before deciding, and so decides for W. That is why a candidacy adjusts the clock, which Celery does not
//! do, and why our events must be published in their order on one channel.
//!
//! This assumes that
//! - W is in the roster of each candidate. If it is in none, it is still heard in time if its message takes
//!   less than half a second.
//! - what a worker published has arrived before it counts as lost. A candidate that is gone without an ack of
//!   its own is removed, because nobody can have decided for it. One that had sent an ack may win, because
//!   somebody may have decided for it, and then nobody runs the action.
//! - there are no Python candidates. They do not adjust their clocks and decide by their own rule, so that
//!   nothing is certain.
//!
//! # With Python's workers
//!
//! While there are workers that are not celeriac's, ours leave an election to their candidates. Our candidacy waits up
//! to a second for another one. It then gets a later clock and loses, so Python's candidates decide among themselves. A
//! Python candidate that decides while it knows only itself raises in `sort_heap`: our acks are held back until there
//! are two candidates, or for a second. If the only other worker is Python's, our candidacy does not wait: that worker
//! decides at its own ack, and must have our candidacy by then.
//!
//! A worker that is no candidate records everything for a minute as well, because it may become one late,
//! even after the decision. An id is used for a new election when a candidate of the decided one stands
//! again.

use std::collections::HashMap;

use celeriac_protocol::{Map, Value};

use super::action::{Action, GossipError};
use super::members::Members;
use super::round::Round;
use crate::elect_event::{Candidacy, MAX_ID};

/// The most elections that are kept.
const MAX_ROUNDS: usize = 1_000;
/// The most undecided elections in which this worker is a candidate. Each stores its action, which may be large.
const MAX_OWN: usize = 100;
/// The most hostnames of candidates and acks in all elections together: two elections of 5,000 candidates.
const MAX_NAMES: usize = 20_000;

/// All elections that are open or were decided lately. A round `is_ours` while this worker is a candidate and waits.
#[derive(Debug)]
pub(super) struct Elections {
    us: Us,
    pub(super) rounds: HashMap<String, Round>,
}

/// This worker's names in the roster and as a candidate.
#[derive(Debug)]
struct Us {
    hostname: String,
    /// `HOSTNAME.PID`.
    name: String,
}

impl Elections {
    pub(super) fn new(hostname: &str, pid: u32) -> Self {
        let us = Us { hostname: hostname.to_owned(), name: format!("{hostname}.{pid}") };
        Elections { us, rounds: HashMap::new() }
    }

    /// Makes this worker a candidate. If the election was decided already without us, the request came too late.
    pub(super) fn stand(
        &mut self,
        id: String,
        topic: String,
        action: Value,
        members: &Members,
        now: f64,
        actions: &mut Vec<Action>,
    ) {
        if id.len() > MAX_ID {
            return actions.push(Action::Refused(GossipError::LongId(id.len())));
        }
        if self.rounds.get(&id).is_some_and(Round::is_ours) {
            return;
        }
        if self.rounds.values().filter(|round| round.is_ours()).count() >= MAX_OWN {
            return actions.push(Action::Refused(GossipError::TooManyElections));
        }
        let round = self.rounds.entry(id.clone()).or_insert_with(|| Round::new(now));
        round.reopen(now);
        // `reopen` keeps an earlier decision on record. If that was made without us, `stand` returns its winner.
        match round.stand(topic, action, now) {
            Ok(()) => self.us.update(&id, round, members, now, actions),
            Err(leader) => actions.push(Action::Elected { id, leader, run: None }),
        }
        self.trim(actions);
    }

    pub(super) fn on_elect(
        &mut self,
        id: &str,
        hostname: &str,
        candidacy: Candidacy,
        members: &Members,
        now: f64,
        actions: &mut Vec<Action>,
    ) {
        let round = self.rounds.entry(id.to_owned()).or_insert_with(|| Round::new(now));
        round.reopen(now);
        // `moment` marks the present state of the roster: only members known at the first candidacy must ack.
        round.add_candidate(hostname, candidacy, members.moment(), now);
        self.us.update(id, round, members, now, actions);
        self.trim(actions);
    }

    pub(super) fn on_ack(
        &mut self,
        id: &str,
        hostname: &str,
        members: &Members,
        now: f64,
        actions: &mut Vec<Action>,
    ) {
        // An ack before any candidacy can be ignored: if we become a candidate, each worker sends another one.
        let Some(round) = self.rounds.get_mut(id) else { return };
        round.add_ack(hostname);
        self.us.update(id, round, members, now, actions);
        self.trim(actions);
    }

    /// A worker is gone, or was restarted. It remains a candidate only where it has sent an ack.
    pub(super) fn on_gone(&mut self, hostname: &str) {
        self.rounds.values_mut().for_each(|round| round.remove_silent(hostname));
    }

    /// Does everything that is due, after time has passed or the roster has changed.
    pub(super) fn update(&mut self, members: &Members, now: f64, actions: &mut Vec<Action>) {
        self.rounds.retain(|id, round| {
            self.us.update(id, round, members, now, actions);
            let expired = round.is_expired(now);
            if expired && round.is_ours() {
                actions.push(Action::Expired(id.clone()));
            }
            !expired
        });
    }

    /// When [`Elections::update`] is due, in seconds.
    pub(super) fn next_timeout(&self) -> Option<f64> {
        self.rounds.values().map(Round::next_timeout).reduce(f64::min)
    }

    /// Forgets the oldest elections until all bounds are kept; those in which we are a candidate last.
    fn trim(&mut self, actions: &mut Vec<Action>) {
        while self.rounds.len() > MAX_ROUNDS
            || self.rounds.values().map(Round::names).sum::<usize>() > MAX_NAMES
        {
            let keep_rank = |round: &Round| (round.is_ours(), round.opened);
            let oldest = self.rounds.iter().min_by(|(_, one), (_, other)| {
                let (one, other) = (keep_rank(one), keep_rank(other));
                one.0.cmp(&other.0).then(one.1.total_cmp(&other.1))
            });
            let Some(id) = oldest.map(|(id, _)| id.clone()) else { return };
            if self.rounds.remove(&id).is_some_and(|round| round.is_ours()) {
                actions.push(Action::Expired(id));
            }
        }
    }
}

impl Us {
    /// Publishes our candidacy and acks, then decides, as far as possible. `cver` is Celery's protocol version.
    fn update(&self, id: &str, round: &mut Round, members: &Members, now: f64, actions: &mut Vec<Action>) {
        if let Some((topic, action)) = round.take_candidacy(members, now) {
            let fields =
                [("id", id.into()), ("topic", topic.into()), ("action", action), ("cver", Value::Int(1))];
            actions.push(Action::Publish { kind: "worker-elect", fields: Map::from_iter(fields) });
        }
        for _ in 0..round.take_owed(members, now) {
            let fields = Map::from_iter([("id", id.into())]);
            actions.push(Action::Publish { kind: "worker-elect-ack", fields });
        }
        if !round.decide(&self.hostname, members, now) {
            return;
        }
        let run = round.take_proposal(&self.name); // the topic and the action, if this worker has won
        if let Some(leader) = round.leader.clone().filter(|_| round.stands) {
            actions.push(Action::Elected { id: id.to_owned(), leader, run });
        }
    }
}
