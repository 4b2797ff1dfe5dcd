//! What a worker remembers of one election (`app.control.election`), and for how long: its own candidacy, the announced
//! winner, and the candidates that it counts if it leads the cluster. Candidates send a [`Stand`] to the cluster's
//! leader, which announces the winner. Times are seconds of the monotonic clock.

use celeriac_protocol::Value;

use super::ballot::Ballot;
use crate::membership::message::{Elected, Stand};
use crate::node_id::NodeId;

/// Seconds until a candidate tells the leader again.
const RETRY: f64 = 2.0;
/// Seconds until an undecided election is given up.
const ELECTION_TIMEOUT: f64 = 60.0;
/// Seconds for which a decision is remembered.
const DECISION_VALIDITY: f64 = 60.0;

#[derive(Debug)]
pub(super) struct Election {
    pub(super) opened: f64,
    /// Our candidacy, until it is decided.
    pub(super) candidacy: Option<Candidacy>,
    pub(super) decision: Option<Decision>,
    /// The candidates; only a leader counts them.
    pub(super) ballot: Option<Ballot>,
}

#[derive(Debug)]
pub(super) struct Candidacy {
    pub(super) stand: Stand,
    /// What to do if we win.
    pub(super) action: Value,
    pub(super) since: f64,
    /// When we told the leader last.
    pub(super) told: f64,
}

/// The last result that was announced.
#[derive(Debug)]
pub(super) struct Decision {
    /// The winner, as `HOSTNAME.PID`.
    pub(super) leader: String,
    pub(super) clock: u64,
    pub(super) at: f64,
    /// Whether we were a candidate.
    pub(super) stood: bool,
}

impl Election {
    pub(super) fn new(now: f64) -> Self {
        Election { opened: now, candidacy: None, decision: None, ballot: None }
    }

    pub(super) fn ballot(&mut self, now: f64) -> &mut Ballot {
        let is_decided = self.decision.is_some();
        self.ballot.get_or_insert_with(|| Ballot::new(is_decided, now))
    }

    /// The id is used for a new election.
    pub(super) fn reopen(&mut self, now: f64) {
        self.opened = now;
        self.decision = None;
        if let Some(ballot) = &mut self.ballot {
            ballot.reopen(now);
        }
    }

    /// Gives up our candidacy when it has waited for too long. Returns whether it has.
    pub(super) fn expire_candidacy(&mut self, now: f64) -> bool {
        self.candidacy.take_if(|candidacy| candidacy.since + ELECTION_TIMEOUT <= now).is_some()
    }

    /// Forgets an old decision. Returns whether anything is left to remember.
    pub(super) fn expire(&mut self, now: f64) -> bool {
        if self.decision.take_if(|decision| decision.at + DECISION_VALIDITY <= now).is_some() {
            self.ballot = None;
        }
        self.candidacy.is_some() || self.decision.is_some() || self.opened + ELECTION_TIMEOUT > now
    }

    pub(super) fn candidates(&self) -> usize {
        self.ballot.as_ref().map_or(0, Ballot::len)
    }

    /// The next deadline. Only the cluster's leader (`leads`) has those of the ballot: the decision, and the acks and
    /// the *decoy*, a losing candidacy, that it publishes so that Python's candidates can finish.
    pub(super) fn next_timeout(&self, leads: bool) -> f64 {
        let ballot = self.ballot.as_ref().filter(|_| leads);
        let times = [
            self.candidacy.as_ref().map(|own| own.retry_due().min(own.since + ELECTION_TIMEOUT)),
            self.decision.as_ref().map(|decision| decision.at + DECISION_VALIDITY),
            ballot.and_then(|ballot| ballot.decoy_due),
            ballot.and_then(Ballot::acks_due),
            ballot.and_then(Ballot::decision_due),
        ];
        let is_idle = self.candidacy.is_none() && self.decision.is_none();
        let end = if is_idle { self.opened + ELECTION_TIMEOUT } else { f64::MAX };
        times.into_iter().flatten().fold(end, f64::min)
    }
}

impl Candidacy {
    pub(super) fn retry_due(&self) -> f64 {
        self.told + RETRY
    }
}

impl Decision {
    /// The announcement of this decision by the leader `node`.
    pub(super) fn to_elected(&self, node: NodeId, id: &str) -> Elected {
        Elected { node, id: id.to_owned(), leader: self.leader.clone(), clock: self.clock }
    }
}
