//! Elections: one of several candidates runs an action (`app.control.election`).
//!
//! To *stand* means to become a candidate. The *leader* is the cluster's, except in `Elected::leader`, the winner.
//! `Decision::stood` says that this worker was a candidate, and `Stand::again` that a candidate reuses a decided id.
//!
//! A candidate tells the cluster's leader, which orders the candidates by (clock, `HOSTNAME.PID`), decides when no new
//! one has appeared for half a second, and announces the winner to all. Every worker remembers an announcement for a
//! minute, so that it can repeat it if it becomes the leader. A candidate repeats its candidacy to a new or silent
//! leader, with the same logical clock, so that its rank stays.
//!
//! An id can be used again: a candidate of a decided election stands in the next one, with a clock that is later than
//! the announcement. A delayed candidacy of the old election has an earlier clock.
//!
//! Classic workers, Python's and celeriac's with classic gossip, elect by Celery's own messages and do not receive
//! ours. A candidate among them always wins. To let it finish, the leader publishes Celery's acks in the names of the
//! other members, and a *decoy*: a second candidacy that cannot win. A [`Ballot`] does that, and counts the candidates.

mod ballot;
mod election;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeMap;

use celeriac_protocol::{Event, Value};

use super::action::Action;
use super::error::MembershipError;
use super::limits::{MAX_CLOCK, MAX_ID};
use super::message::{Elected, Key, Message, Stand};
use crate::elect_event;
use ballot::Ballot;
pub(super) use ballot::CANNOT_WIN;
use election::{Candidacy, Decision, Election};
pub(super) use view::ClusterView;

const MAX_ELECTIONS: usize = 1_000;
/// The most undecided elections in which this worker is a candidate. Each stores its action, which may be large.
const MAX_CANDIDACIES: usize = 100;
/// The most candidates of all elections together.
const MAX_CANDIDATES: usize = 20_000;

/// All elections that are open or were decided lately.
#[derive(Debug, Default)]
pub(super) struct Elections {
    /// Sorted, so that simulated runs can be repeated.
    elections: BTreeMap<String, Election>,
    /// Whether this worker led the cluster at the last input.
    leads: bool,
}

impl Elections {
    /// Makes this worker a candidate. If the election was decided already without us, the request came too
    /// late.
    pub(super) fn stand(
        &mut self,
        view: &ClusterView<'_>,
        id: String,
        topic: String,
        action: Value,
        actions: &mut Vec<Action>,
    ) {
        if id.len() > MAX_ID {
            return actions.push(Action::Ignored(MembershipError::LongId(id.len())));
        }
        if self.elections.get(&id).is_some_and(|election| election.candidacy.is_some()) {
            return;
        }
        if self.elections.values().filter(|election| election.candidacy.is_some()).count() >= MAX_CANDIDACIES
        {
            return actions.push(Action::Ignored(MembershipError::TooManyElections));
        }
        let election = self.elections.entry(id.clone()).or_insert_with(|| Election::new(view.now));
        if let Some(decision) = election.decision.as_ref().filter(|decision| !decision.stood) {
            return actions.push(Action::Elected { id, leader: decision.leader.clone(), run: None });
        }
        let stand = Stand {
            node: view.node,
            id: id.clone(),
            topic,
            clock: view.clock.forward().min(MAX_CLOCK),
            name: view.candidate_name(),
            again: election.decision.is_some(),
        };
        election.opened = view.now;
        election.candidacy = Some(Candidacy { stand, action, since: view.now, told: view.now });
        self.tell_leader(view, &id, actions);
        self.trim(actions);
    }

    /// Handles a candidacy. Only the leader acts on it.
    pub(super) fn on_stand(&mut self, view: &ClusterView<'_>, stand: &Stand, actions: &mut Vec<Action>) {
        self.leads = view.leads;
        if !view.leads || stand.clock > MAX_CLOCK || stand.id.len() > MAX_ID {
            return;
        }
        // The announcement must have a later clock than all candidates.
        view.clock.adjust(stand.clock);
        let election = self.elections.entry(stand.id.clone()).or_insert_with(|| Election::new(view.now));
        if let Some(decision) = &election.decision {
            // A late candidate of the decided election only learns its winner.
            if !stand.again || stand.clock <= decision.clock {
                let elected = decision.to_elected(view.node, &stand.id);
                return match stand.node == view.node {
                    true => self.conclude(view, &elected, actions),
                    false => actions.push(Action::send(Key::Node(stand.node), Message::Elected(elected))),
                };
            }
            election.reopen(view.now);
        }
        let ballot = election.ballot(view.now);
        ballot.add(stand, view.now);
        ballot.send_decoy(&stand.id, view, actions);
        self.trim(actions);
    }

    /// The leader has announced a winner, to all or to us alone.
    pub(super) fn on_elected(
        &mut self,
        view: &ClusterView<'_>,
        elected: &Elected,
        actions: &mut Vec<Action>,
    ) {
        self.leads = view.leads;
        if elected.id.len() <= MAX_ID {
            view.clock.adjust(elected.clock);
            self.conclude(view, elected, actions);
            self.trim(actions);
        }
    }

    /// Handles the `worker-elect` of a classic candidate.
    ///
    /// # Errors
    /// When it lacks a field that Celery requires.
    pub(super) fn on_candidate(
        &mut self,
        view: &ClusterView<'_>,
        event: &Event,
        actions: &mut Vec<Action>,
    ) -> Result<(), MembershipError> {
        self.leads = view.leads;
        let (id, elect_event::Candidacy { clock, name }) = elect_event::candidacy(event)?;
        let election = self.elections.entry(id.to_owned()).or_insert_with(|| Election::new(view.now));
        let known = election.ballot.as_ref().and_then(|ballot| ballot.classic_clock(&name));
        if known == Some(clock) {
            return Ok(());
        }
        // A known candidate with another clock uses the id again.
        if known.is_some() && election.decision.is_some() {
            election.reopen(view.now);
        }
        let ballot = election.ballot(view.now);
        let topic = event.fields.get("topic").and_then(Value::as_str).unwrap_or_default();
        ballot.add_classic(name, clock, topic, view.now);
        if view.leads {
            ballot.send_decoy(id, view, actions);
        }
        self.trim(actions);
        Ok(())
    }

    /// Handles a change of the cluster's leader or term. Only the leader counts candidates, so ours are sent again.
    pub(super) fn on_lead(&mut self, view: &ClusterView<'_>, actions: &mut Vec<Action>) {
        self.leads = view.leads;
        for (id, election) in &mut self.elections {
            let Some(ballot) = &mut election.ballot else { continue };
            if view.leads {
                ballot.restart(view.now);
                ballot.send_decoy(id, view, actions);
            } else {
                ballot.forget_candidates();
            }
        }
        self.tell_leader_of(view, |_| true, actions);
    }

    /// Decides, acknowledges, tells the leader again and forgets, where that is due.
    pub(super) fn tick(&mut self, view: &ClusterView<'_>, actions: &mut Vec<Action>) {
        self.leads = view.leads;
        if view.leads {
            self.tick_ballots(view, actions);
        }
        self.tell_leader_of(view, |candidacy| candidacy.retry_due() <= view.now, actions);
        self.elections.retain(|id, election| {
            if election.expire_candidacy(view.now) {
                actions.push(Action::Expired(id.clone()));
            }
            election.expire(view.now) // forgets an old decision, and returns whether anything is left
        });
    }

    /// When [`Elections::tick`] is due, in seconds of the monotonic clock.
    pub(super) fn next_timeout(&self) -> Option<f64> {
        self.elections.values().map(|election| election.next_timeout(self.leads)).reduce(f64::min)
    }

    fn tick_ballots(&mut self, view: &ClusterView<'_>, actions: &mut Vec<Action>) {
        let mut decided = Vec::new();
        for (id, election) in &mut self.elections {
            let Some(ballot) = &mut election.ballot else { continue };
            ballot.send_decoy(id, view, actions);
            if ballot.decision_due().is_some_and(|due| due <= view.now) {
                decided.extend(ballot.winner().map(|leader| (id.clone(), leader)));
            }
        }
        for (id, leader) in decided {
            let clock = view.clock.forward().min(MAX_CLOCK);
            let elected = Elected { node: view.node, id, leader, clock };
            actions.push(Action::send(Key::Change, Message::Elected(elected.clone())));
            self.conclude(view, &elected, actions);
        }
        // There is one ack for each member: only one election at a time publishes them.
        let is_due = |ballot: &Ballot| ballot.acks_due().is_some_and(|due| due <= view.now);
        let mut ballots =
            self.elections.iter_mut().filter_map(|(id, election)| Some((id, election.ballot.as_mut()?)));
        if let Some((id, ballot)) = ballots.find(|(_, ballot)| is_due(ballot)) {
            ballot.send_acks(id, view, actions);
        }
    }

    /// Ends our candidacy if this result is about it, and stores the result unless one at least as new is known.
    fn conclude(&mut self, view: &ClusterView<'_>, elected: &Elected, actions: &mut Vec<Action>) {
        let election = self.elections.entry(elected.id.clone()).or_insert_with(|| Election::new(view.now));
        // If we stand again under the same id, an announcement that is older than our candidacy is not about it.
        let own = election.candidacy.take_if(|own| !own.stand.again || elected.clock > own.stand.clock);
        let newer = election.decision.take_if(|decision| decision.clock >= elected.clock);
        let stood = own.is_some() || election.candidacy.is_some();
        if let Some(own) = own {
            let run = (elected.leader == own.stand.name).then_some((own.stand.topic, own.action));
            let (id, leader) = (elected.id.clone(), elected.leader.clone());
            actions.push(Action::Elected { id, leader, run });
        }
        if let Some(newer) = newer {
            election.decision = Some(Decision { stood: newer.stood || stood, ..newer });
            return;
        }
        election.opened = view.now;
        let (leader, clock, at) = (elected.leader.clone(), elected.clock, view.now);
        election.decision = Some(Decision { leader, clock, at, stood });
        if let Some(ballot) = &mut election.ballot {
            ballot.close(view.leads, view.now);
        }
    }

    fn tell_leader_of(
        &mut self,
        view: &ClusterView<'_>,
        is_chosen: impl Fn(&Candidacy) -> bool,
        actions: &mut Vec<Action>,
    ) {
        let chosen =
            self.elections.iter().filter(|(_, election)| election.candidacy.as_ref().is_some_and(&is_chosen));
        let chosen: Vec<_> = chosen.map(|(id, _)| id.clone()).collect();
        chosen.iter().for_each(|id| self.tell_leader(view, id, actions));
    }

    fn tell_leader(&mut self, view: &ClusterView<'_>, id: &str, actions: &mut Vec<Action>) {
        let Some(own) = self.elections.get_mut(id).and_then(|election| election.candidacy.as_mut()) else {
            return;
        };
        own.told = view.now;
        let stand = own.stand.clone();
        if view.leads {
            self.on_stand(view, &stand, actions);
        } else if view.has_leader {
            actions.push(Action::send(Key::Lead, Message::Stand(stand)));
        }
    }

    /// Forgets the oldest elections until all bounds are kept; those in which we are a candidate last.
    fn trim(&mut self, actions: &mut Vec<Action>) {
        let mut candidates: usize = self.elections.values().map(Election::candidates).sum();
        while self.elections.len() > MAX_ELECTIONS || candidates > MAX_CANDIDATES {
            let keep_rank = |election: &Election| (election.candidacy.is_some(), election.opened);
            let oldest = self.elections.iter().min_by(|(_, one), (_, other)| {
                let (one, other) = (keep_rank(one), keep_rank(other));
                one.0.cmp(&other.0).then(one.1.total_cmp(&other.1))
            });
            let Some(id) = oldest.map(|(id, _)| id.clone()) else { return };
            let Some(election) = self.elections.remove(&id) else { return };
            candidates -= election.candidates();
            actions.extend(election.candidacy.map(|_| Action::Expired(id)));
        }
    }
}
