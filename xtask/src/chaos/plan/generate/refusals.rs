//! A further deployment of every second seed, in which a server refuses what tasks write at their ends.

use serde_json::json;

use super::{add_settings, add_workers, app, calls, coroutines, draw_broker};
use crate::chaos::plan::{Deployment, Fault, Kind, Program, Store, Target};
use crate::dice::Dice;

/// The bytes of the calls that fill a broker. A worker may notice that they are what takes the room.
const BACKLOG: usize = 2_000_000;

/// Seeds take turns, so that 16 in a row meet each refusal of the broker, and a full result store.
pub fn generate_refusal(seed: u64, broker: Option<&'static str>) -> Option<Deployment> {
    let dice = &mut Dice(seed);
    if broker == Some("redis-cluster") {
        return None;
    }
    let broker = broker.unwrap_or(draw_broker(dice)).trim_end_matches("-cluster");
    let mut deployment =
        Deployment { name: format!("seed {seed} on {broker} with a refusal"), broker, ..app(dice, broker) };
    let (kind, target) = match seed % 16 {
        6 => (Kind::Full, Target::Store),
        14 => (dice.pick(&[Kind::RefuseLogins, Kind::LimitConnections]), Target::Store),
        _ if broker == "sqlite" => return None,
        0 | 8 => (Kind::RefuseLogins, Target::Broker),
        2 | 10 => (Kind::LimitConnections, Target::Broker),
        12 if broker == "rabbitmq" => (Kind::FullQueues, Target::Broker),
        4 | 12 => (Kind::Full, Target::Broker),
        _ => return None,
    };
    if target == Target::Store {
        deployment.store = Store::Redis;
    }
    // RabbitMQ forwards a delayed message that a queue has rejected again only after minutes.
    deployment.has_quorum_queues &= kind != Kind::FullQueues;
    deployment.queues_countdowns = broker == "postgresql";
    add_settings(dice, &mut deployment);
    if dice.chance(30) {
        // What waits has to outlive the child that has run its task.
        deployment.settings["worker_max_tasks_per_child"] = json!(4);
    }
    add_workers(dice, &mut deployment, false);
    // The losses of a Celery worker in the fleet would hide ours.
    deployment.workers.iter_mut().for_each(|worker| worker.program = Program::Tested);
    let fault = Fault::new(kind, target, dice.seconds(12.0, 15.0));
    calls::add(dice, &mut deployment, vec![fault]);
    if (kind, target) == (Kind::Full, Target::Broker) {
        deployment.padding = BACKLOG / deployment.calls.len();
    }
    Some(Deployment { coroutines: coroutines(seed, &deployment), ..deployment })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twenty_seeds_in_a_row_meet_each_refusal() {
        for broker in ["rabbitmq", "redis", "postgresql"] {
            let drawn: Vec<_> = (0..100).map(|seed| generate_refusal(seed, Some(broker))).collect();
            let kinds = [Kind::RefuseLogins, Kind::LimitConnections, Kind::Full];
            let kinds = kinds.into_iter().chain((broker == "rabbitmq").then_some(Kind::FullQueues));
            for wanted in kinds.map(|kind| (kind, Target::Broker)).chain([(Kind::Full, Target::Store)]) {
                let has = |one: &Deployment| one.faults().any(|fault| (fault.kind, fault.target) == wanted);
                assert!(
                    drawn.windows(20).all(|sample| sample.iter().flatten().any(has)),
                    "{wanted:?} on {broker}"
                );
            }
        }
    }
}
