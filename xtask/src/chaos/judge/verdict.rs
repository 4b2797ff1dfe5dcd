//! Compares the plays of one deployment. Each harm stands alone, so less of one never pays for more of another.

use std::collections::BTreeSet;

use super::outcomes::deviations;
use super::{Count, Harm, Judge, Pair, Tally};
use crate::chaos::history::History;
use crate::chaos::plan::{Deployment, Kind, Target};

/// One harm in each play so far.
#[derive(Debug)]
pub struct Comparison {
    pub harm: Harm,
    pub ours: Vec<Count>,
    pub celery: Vec<usize>,
    pub allowed: usize,
}

impl Comparison {
    /// Whether one play beyond the bound fails, without a replay.
    pub fn is_absolute(&self) -> bool {
        self.celery.is_empty()
    }

    /// The plays that ran side by side.
    pub fn pairs(&self) -> impl Iterator<Item = Pair> {
        let pair =
            |(ours, celery): (&Count, &usize)| Pair { harm: self.harm, ours: ours.amount, celery: *celery };
        self.ours.iter().zip(&self.celery).map(pair)
    }

    /// Whether the first play is beyond the bound, and the median of so many replays is too, or may still be.
    pub fn stands(&self, replays: usize) -> bool {
        let within = self.ours.iter().filter(|count| count.amount <= self.allowed).count();
        within < self.ours.len() && (self.is_absolute() || within <= replays / 2)
    }
}

/// Returns the harms that any play has. A strict scenario has no plays of Celery's.
pub fn compare(deployment: &Deployment, ours: &[History], celery: &[History]) -> Vec<Comparison> {
    let judges = [ours, celery].map(|plays| plays.iter().map(|history| Judge { deployment, history }));
    let mut tallies = judges.clone().map(|judges| Vec::from_iter(judges.map(|judge| judge.harms())));
    // A call that Celery leaves with the broker waits for longer than any play lasts. That excuses no other call.
    if tallies[1].iter().any(|tally| tally[&Harm::LostOrPending].amount > tally[&Harm::Lost].amount) {
        for (tally, judge) in tallies.iter_mut().flatten().zip(judges.clone().into_iter().flatten()) {
            tally.insert(Harm::Wait, judge.longest_wait(|call| !judge.history.redelivered.contains(&call)));
        }
    }
    if deployment.faults().next().is_none() {
        let outcomes = judges.map(|judges| Vec::from_iter(judges.map(|judge| judge.outcomes())));
        for (tally, own) in tallies.iter_mut().flatten().zip(outcomes.iter().flatten()) {
            tally.extend(deviations(own, &outcomes[1]));
        }
    }
    let all = tallies.iter().flatten().flatten();
    let harms: BTreeSet<_> = all.filter(|(_, count)| count.amount > 0).map(|(harm, _)| *harm).collect();
    let comparison = |harm: Harm| {
        let count = |tally: &Tally| tally.get(&harm).copied().unwrap_or_default();
        let reference = tallies[1].iter().filter(|_| !harm.is_absolute());
        let celery: Vec<_> = reference.map(|tally| count(tally).amount).collect();
        let allowed = allowed(deployment, harm, celery.iter().copied().max());
        Comparison { harm, ours: tallies[0].iter().map(count).collect(), celery, allowed }
    };
    harms.into_iter().map(comparison).collect()
}

/// Celery's worst, and what chance adds to it between two plays of Celery's own.
fn allowed(deployment: &Deployment, harm: Harm, worst: Option<usize>) -> usize {
    let (mut slots, mut prefetched, mut stranded) = (0, 0, 0);
    for (fault, worker) in deployment.hits() {
        let (is_child, count) = (fault.kind == Kind::KillChild, deployment.prefetch_count(worker));
        let is_broker_spared = is_child
            || matches!(fault.target, Target::Store | Target::Limits)
            || fault.is_refusal() && fault.kind != Kind::Full;
        slots += if is_child { 1 } else { worker.concurrency };
        prefetched += if is_broker_spared { 0 } else { count };
        stranded += if deployment.reference_broker() == "redis" && fault.ends_a_process() && !is_child {
            count
        } else {
            0
        };
    }
    // In a backlog, chance decides what a slot is just doing, and how far a worker has fetched ahead.
    let (caught, stranded) = if deployment.has_faults_at_rest() { (0, 0) } else { (slots, stranded) };
    match (harm, worst) {
        (Harm::Wait, _) => worst.unwrap_or(0) + deployment.demands.idle as usize,
        (_, None) => 0,
        (Harm::Repeated, Some(worst)) => prefetched.max(worst + caught),
        (Harm::LostOrPending, Some(worst)) => worst.max(stranded) + caught,
        (Harm::Lost | Harm::BrokenWorkflow | Harm::NoResult, Some(worst))
        | (Harm::LostLate | Harm::WrongFailure, Some(worst @ 1..)) => worst + caught,
        (_, Some(worst)) => worst,
    }
}
