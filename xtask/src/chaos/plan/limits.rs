//! Gives a generated deployment a store of limits, limited tasks, and failovers.

use super::{Call, Deployment, Fault, ITEM, Job, Kind, Limit, LimitStore, Program, Target, generate};
use crate::dice::Dice;

/// The keys that the calls of a step share. A longer task has its own, or the step would take many minutes.
const KEYS: usize = 8;
const SHARING: f64 = 15.0;
/// The calls of each step that share two unique keys.
const EQUAL_CALLS: usize = 8;

/// The same seed gives the same deployment.
pub fn generate_limited(seed: u64) -> Deployment {
    let mut dice = Dice(!seed);
    let store = dice.pick(&[LimitStore::Sentinels, LimitStore::Sentinels, LimitStore::Sqlite]);
    let mut deployment = Deployment { name: format!("limits {seed}"), limits: Some(store), ..generate(seed) };
    // Celery's workers ignore limits.
    deployment.workers.retain(|worker| worker.program == Program::Tested);
    let last = deployment.workers.len() - 1;
    for fault in deployment.steps.iter_mut().flat_map(|step| &mut step.faults) {
        if let Target::Worker(worker) | Target::Connection(worker, _) = &mut fault.target {
            *worker = last.min(*worker);
        }
    }
    let (share, mut own_keys) = (dice.pick(&[30, 60, 100]), deployment.steps.len() * KEYS..);
    for call in deployment.calls.iter_mut().filter(|call| !call.hangs) {
        let limit = dice.pick(&[Limit::Concurrency, Limit::Concurrency, Limit::Rate, Limit::Throttle]);
        call.limit = dice.chance(share).then_some(limit);
        call.key = match call.limit {
            None | Some(Limit::Throttle) => None,
            _ if call.seconds > SHARING => own_keys.next(),
            _ => Some(call.step * KEYS + dice.count(0, KEYS - 1)),
        };
    }
    for step in &mut deployment.steps {
        let (model, keys) =
            (deployment.calls[step.jobs[0].calls.start].clone(), [own_keys.next(), own_keys.next()]);
        for _ in 0..EQUAL_CALLS {
            let (number, seconds, countdown) =
                (deployment.calls.len(), dice.seconds(0.1, 4.0), dice.seconds(-4.0, 12.0).max(0.0).floor());
            let (key, limit, after) = (dice.pick(&keys), Some(Limit::Unique), number..number);
            let items = model.items.min((seconds / ITEM) as usize);
            deployment.calls.push(Call { items, key, limit, seconds, countdown, after, ..model.clone() });
            step.jobs.insert(0, Job { is_chord: false, calls: number..number + 1 });
        }
    }
    if store == LimitStore::Sentinels {
        let (step, kind) =
            (dice.count(0, deployment.steps.len() - 1), dice.pick(&[Kind::Failover, Kind::Kill]));
        deployment.steps[step].faults.push(Fault::new(kind, Target::Limits, 0.0));
    }
    deployment
}
