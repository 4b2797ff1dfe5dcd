//! Draws the faults of a deployment.

use crate::chaos::plan::{Deployment, Fault, Kind, Program, Store, Target};
use crate::dice::Dice;

/// Seconds that outlast a failover, but not the default of `celeriac_lost_after`.
const LONG: f64 = 75.0;

/// A fault of a server, of one worker or of all, and seldom one of a worker beside that of a server.
pub fn draw(dice: &mut Dice, deployment: &Deployment) -> Vec<Fault> {
    let mut faults = Vec::from_iter(of_server(dice, deployment));
    if faults.is_empty() || dice.chance(15) {
        faults.extend(of_workers(dice, deployment));
    }
    faults
}

fn of_server(dice: &mut Dice, deployment: &Deployment) -> Option<Fault> {
    let (kinds, target): (&[Kind], _) = match deployment.broker {
        "rabbitmq-cluster" => {
            return Some(Fault::new(
                dice.pick(&[Kind::Kill, Kind::Stall]),
                Target::Node(dice.count(0, 2)),
                15.0,
            ));
        }
        "redis-cluster" => {
            (&[Kind::MoveSlot, Kind::MoveSlot, Kind::Failover, Kind::Switchover], Target::Broker)
        }
        "rabbitmq" if dice.chance(3) => (&[Kind::Restart, Kind::Kill], Target::Broker),
        "redis" if dice.chance(20) => {
            (&[Kind::Restart, Kind::Kill, Kind::Failover, Kind::Rollback], Target::Broker)
        }
        "postgresql" if dice.chance(55) => {
            let kind = dice.pick(&[Kind::Restart, Kind::Kill, Kind::Freeze, Kind::Failover, Kind::Rollback]);
            // A long freeze outlasts the leases of all workers.
            let longest = if kind == Kind::Freeze { 30.0 } else { 5.0 };
            return Some(Fault::new(kind, Target::Broker, dice.seconds(0.0, longest)));
        }
        _ if deployment.store == Store::Redis && dice.chance(8) => {
            (&[Kind::Restart, Kind::Restart, Kind::Rollback], Target::Store)
        }
        _ => return None,
    };
    Some(Fault::new(dice.pick(kinds), target, dice.seconds(0.0, 5.0)))
}

fn of_workers(dice: &mut Dice, deployment: &Deployment) -> Vec<Fault> {
    // A cluster names its own addresses, so no proxy lies on the way there.
    let network = usize::from(!["sqlite", "redis-cluster"].contains(&deployment.broker));
    let kind = dice.weighted(&[
        (6, Kind::Kill),
        (usize::from(deployment.pool == "prefork"), Kind::KillChild),
        (2, Kind::Deploy),
        (1, Kind::Freeze),
        (2 * network, Kind::Stall),
        (9 * network, Kind::Drop),
        (2 * network, Kind::Cut),
    ]);
    let seconds = match kind {
        Kind::Cut | Kind::KillChild | Kind::Kill => 0.0,
        Kind::Drop => dice.seconds(1.0, 3.0),
        Kind::Freeze | Kind::Stall if dice.chance(12) => LONG.min(deployment.lost_after() + 10.0),
        _ => dice.seconds(2.0, 8.0),
    };
    let workers = &deployment.workers;
    let kind = if kind == Kind::Drop && workers.len() > 1 && dice.chance(70) { Kind::Isolate } else { kind };
    let hit = 0..if dice.chance(20) { workers.len() } else { 1 };
    let tested = hit.filter(|worker| workers[*worker].program == Program::Tested);
    tested.map(|worker| Fault::new(kind, Target::Worker(worker), seconds)).collect()
}
