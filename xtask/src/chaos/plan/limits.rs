//! Gives a generated deployment a limit store, limited tasks, and failovers.

use super::{Call, Deployment, Fault, Kind, Limit, LimitStore, Target, generate};
use crate::dice::Dice;

/// The keys that the limited calls share.
const KEYS: usize = 8;
/// The calls that share two unique keys.
const EQUAL_CALLS: usize = 8;
/// The seconds in which the permits of a dead worker are free.
const FREED: f64 = 15.0;

/// The same seed, broker and store give the same deployment. Without a store, the seed draws one.
pub fn generate_limited(seed: u64, broker: Option<&'static str>, store: Option<LimitStore>) -> Deployment {
    let mut dice = Dice(!seed);
    let store =
        store.unwrap_or(dice.pick(&[LimitStore::Sentinels, LimitStore::Sentinels, LimitStore::Sqlite]));
    let mut deployment = generate(seed, broker, Some(store));
    deployment.name += " with limits";
    // A key also waits for a late task of a worker whose death nobody can see.
    deployment.demands.idle = FREED + if deployment.are_apart { deployment.lost_after() } else { 0.0 };
    deployment.demands.patience = deployment.lost_after();
    let share = dice.pick(&[30, 60, 100]);
    for call in deployment.calls.iter_mut().filter(|call| !call.hangs && !call.holds) {
        let limit = dice.pick(&[Limit::Concurrency, Limit::Concurrency, Limit::Rate, Limit::Throttle]);
        call.limit = dice.chance(share).then_some(limit);
        call.key = call.limit.filter(|limit| *limit != Limit::Throttle).map(|_| dice.count(0, KEYS - 1));
    }
    let model = Call { holds: false, queue: 0, limit: Some(Limit::Unique), ..deployment.calls[0].clone() };
    for _ in 0..EQUAL_CALLS {
        let (seconds, countdown) = (dice.seconds(0.1, 4.0), dice.seconds(-4.0, 12.0).max(0.0).floor());
        let key = Some(KEYS + dice.count(0, 1));
        deployment.send(false, [Call { key, seconds, countdown, ..model.clone() }]);
    }
    // At the end of the backlog they would meet no fault.
    if let Some(step) = deployment.steps.last_mut() {
        step.jobs.rotate_right(EQUAL_CALLS);
    }
    if store == LimitStore::Sentinels {
        let kind = dice.pick(&[Kind::Failover, Kind::Kill]);
        deployment.steps[0].faults.push(Fault::new(kind, Target::Limits, 0.0));
    } else if store == LimitStore::Postgres {
        let (kind, seconds) =
            (dice.pick(&[Kind::Kill, Kind::Restart, Kind::Freeze]), dice.pick(&[1.0, 4.0, 13.0]));
        deployment.steps[0].faults.push(Fault::new(kind, Target::Limits, seconds));
    }
    deployment
}
