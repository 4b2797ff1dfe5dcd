//! Without faults, an app sees the same of each call on either worker.

use std::collections::BTreeMap;

use super::{Count, Harm, Judge, Tally};

/// What an app can see, by the harm that a difference is and by the call.
pub type Outcomes = BTreeMap<(Harm, Option<usize>), String>;

impl Judge<'_> {
    pub(super) fn outcomes(&self) -> Outcomes {
        let Judge { deployment, history } = self;
        let mut outcomes = Outcomes::from([((Harm::OtherCensus, None), history.census.clone())]);
        for call in 0..deployment.calls.len() {
            let runs = history.runs_of(call).iter();
            let seen = [
                (Harm::OtherState, format!("{:?}", history.state(call))),
                (Harm::OtherRuns, format!("{:?}", Vec::from_iter(runs.map(|run| run.attempt)))),
                (Harm::OtherErrbacks, format!("{:?}", Vec::from_iter(history.errors(call)))),
                (Harm::OtherRedelivered, history.redelivered.contains(&call).to_string()),
            ];
            outcomes.extend(seen.map(|(harm, value)| ((harm, Some(call)), value)));
        }
        if deployment.slots() == 1 {
            // Time decides the place of a countdown, a retry or a successor, and the turns of several queues.
            let is_in_line = |(number, _): &(usize, _)| {
                let call = &deployment.calls[*number];
                call.queue == 0 && call.countdown == 0.0 && call.after.is_empty()
            };
            let mut line: Vec<_> =
                history.runs.iter().map(|(call, runs)| (*call, runs[0].start)).filter(is_in_line).collect();
            line.sort_by(|one, other| one.1.total_cmp(&other.1));
            outcomes.extend(
                line.windows(2).map(|pair| ((Harm::OtherOrder, Some(pair[1].0)), pair[0].0.to_string())),
            );
        }
        outcomes
    }
}

/// Counts the outcomes that no other play of Celery's has.
pub fn deviations(outcomes: &Outcomes, of_celery: &[Outcomes]) -> Tally {
    let others: Vec<_> = of_celery.iter().filter(|other| !std::ptr::eq(*other, outcomes)).collect();
    let mut tally = Tally::new();
    for (key @ &(harm, example), value) in outcomes {
        let distances = others.iter().map(|other| match other.get(key) {
            Some(other) if other == value => 0,
            Some(other) if harm == Harm::OtherCensus => distance(value, other).max(1),
            _ => 1,
        });
        if let Some(nearest @ 1..) = distances.min() {
            tally.entry(harm).or_insert(Count { amount: 0, example }).amount += nearest;
        }
    }
    tally
}

/// By how many tasks two censuses differ.
fn distance(one: &str, other: &str) -> usize {
    let [one, other] = [one, other].map(|census| census.split([',', '=']).flat_map(str::parse::<usize>));
    one.zip(other).map(|(one, other)| one.abs_diff(other)).sum()
}
