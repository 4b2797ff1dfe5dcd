//! Draws a deployment from a seed. What is slow to play is drawn seldom.

mod calls;
mod faults;
mod hosting;
mod refusals;
mod timing;
mod troubles;

use serde_json::json;

pub use self::refusals::generate_refusal;
use self::troubles::{SHORT_LOST_AFTER, Trouble, add_witness};
use super::{Coroutines, Demands, Deployment, Kind, LimitStore, Program, Store, Worker};
use crate::dice::Dice;

/// Longer than a reconnect takes on a busy machine.
const IDLE: f64 = 10.0;

/// The same seed and broker give the same deployment. Without a broker, the seed draws one.
pub fn generate(seed: u64, broker: Option<&'static str>, limits: Option<LimitStore>) -> Deployment {
    let dice = &mut Dice(seed);
    let broker = broker.unwrap_or(draw_broker(dice));
    let mut deployment = Deployment { name: format!("seed {seed} on {broker}"), limits, ..app(dice, broker) };
    add_settings(dice, &mut deployment);
    hosting::add_delivery_limit(seed, &mut deployment);
    let trouble = Trouble::of(seed, &deployment);
    trouble.inspect(|trouble| trouble.prepare(&mut deployment));
    let has_witness = trouble.is_some_and(Trouble::has_witness);
    add_workers(dice, &mut deployment, has_witness);
    let faults = match (trouble, hosting::switchover(seed, dice, &deployment)) {
        (Some(trouble), _) => vec![trouble.fault(dice, &deployment)],
        (None, Some(switchover)) => vec![switchover],
        (None, None) => faults::draw(dice, &deployment),
    };
    calls::add(dice, &mut deployment, faults);
    hosting::add_neighbours(seed, &mut deployment);
    hosting::add_postgres(seed, &mut deployment);
    hosting::add_poison(&mut deployment);
    if has_witness {
        add_witness(&mut deployment);
    } else if trouble.is_none() && limits.is_none() {
        timing::add(dice, &mut deployment);
    }
    Deployment { coroutines: coroutines(seed, &deployment), ..deployment }
}

fn draw_broker(dice: &mut Dice) -> &'static str {
    dice.weighted(&[(10, "rabbitmq"), (9, "redis"), (1, "sqlite")])
}

/// The period has no factor in common with that of the troubles, so coroutines meet each of them.
fn coroutines(seed: u64, deployment: &Deployment) -> Option<Coroutines> {
    match (seed % 9, deployment.pool) {
        // Greenlets share a thread, which can be in only one `asyncio.run`.
        (2.., _) | (_, "gevent") => None,
        // Celery's `solo` acknowledges later than other pools, and so is no reference for them.
        (1, "prefork" | "threads") if !deployment.has_fault(Kind::KillChild) => {
            Some(Coroutines::InAsyncioPool)
        }
        _ => Some(Coroutines::InDrawnPool),
    }
}

fn app(dice: &mut Dice, broker: &'static str) -> Deployment {
    let broker = if dice.chance(1) && broker == "rabbitmq" { "rabbitmq-cluster" } else { broker };
    Deployment {
        broker,
        has_quorum_queues: dice.chance(10) && broker == "rabbitmq" || broker == "rabbitmq-cluster",
        confirms: dice.chance(15),
        store: dice.weighted(&[(6, Store::None), (23, Store::Redis), (1, Store::Sql)]),
        spares_store: dice.chance(85),
        pool: dice.weighted(&[(30, "prefork"), (2, "threads"), (1, "gevent"), (1, "solo")]),
        delay: dice.pick(&[0, 1000, 2000, 5000]),
        are_apart: dice.chance(70),
        are_strangers: dice.chance(35),
        has_partial_code: dice.chance(30),
        queues: dice.pick(&[1, 1, 1, 2, 4]),
        demands: Demands { idle: IDLE, ..Demands::default() },
        ..Deployment::default()
    }
}

fn add_settings(dice: &mut Dice, deployment: &mut Deployment) {
    let settings = &mut deployment.settings;
    if let Some(multiplier) = dice.weighted(&[(6, None), (2, Some(1)), (1, Some(4)), (1, Some(8))]) {
        settings["worker_prefetch_multiplier"] = json!(multiplier);
    }
    if dice.chance(15) {
        settings["task_track_started"] = json!(true);
        settings["worker_send_task_events"] = json!(true);
    }
    // The tasks that wait for a key with a dead worker have to return within the play.
    if dice.chance(12) || deployment.limits.is_some() {
        settings["celeriac_lost_after"] = json!(SHORT_LOST_AFTER);
    }
}

fn add_workers(dice: &mut Dice, deployment: &mut Deployment, has_witness: bool) {
    let is_limited = deployment.limits.is_some();
    let count = dice.weighted(&[(if is_limited { 0 } else { 15 }, 1), (14, 2), (1, 3)]);
    let shared = 0..deployment.queues;
    for number in 0..count {
        let concurrency = if deployment.pool == "solo" { 1 } else { dice.pick(&[1, 2, 4]) };
        // The long task takes a slot.
        let concurrency = concurrency + usize::from(has_witness && number == 0);
        // Celery's workers ignore limits.
        let program =
            if number > 0 && !is_limited && dice.chance(15) { Program::Celery } else { Program::Tested };
        let mut queues: Vec<_> =
            shared.clone().filter(|queue| number == 0 || *queue == 0 || dice.chance(70)).collect();
        // Only a queue of its own fills the slots of one worker among several.
        queues.extend((count > 1).then(|| deployment.add_queue()));
        deployment.workers.push(Worker { program, concurrency, queues, joins: false });
    }
    if dice.chance(6) {
        let queue = deployment.add_queue();
        deployment.second_app = Some(queue);
        deployment.workers.push(Worker {
            program: Program::Tested,
            concurrency: 1,
            queues: vec![queue],
            joins: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::plan::Names;

    #[test]
    fn twenty_seeds_in_a_row_meet_each_trouble_again() {
        let troubles: [fn(&Deployment) -> bool; 4] = [
            |one| one.names == Some(Names::Slow),
            |one| one.names == Some(Names::DeadFirst) || one.has_fault(Kind::LosePower),
            |one| one.has_fault(Kind::LockOut),
            |one| one.has_fault(Kind::StallLog),
        ];
        let all: Vec<_> = (0..100).map(|seed| generate(seed, Some("redis"), None)).collect();
        for has_trouble in troubles {
            assert!(all.windows(20).all(|sample| sample.iter().filter(|one| has_trouble(one)).count() >= 2));
        }
    }

    #[test]
    fn twenty_seeds_in_a_row_meet_what_hosts_and_operators_set_up() {
        type Has = fn(&Deployment) -> bool;
        let all: [(_, Has); 8] = [
            ("postgresql", |one| one.has_pooler),
            ("postgresql", |one| one.faults().any(|fault| fault.replaces_broker())),
            ("postgresql", |one| one.hits_broker() && !one.has_fault(Kind::Switchover)),
            ("redis", |one| one.has_fault(Kind::Switchover)),
            ("redis", |one| one.has_cache),
            ("redis", |one| one.has_catch_all),
            ("rabbitmq", |one| one.has_catch_all),
            ("rabbitmq", |one| one.calls.iter().any(|call| call.refuses)),
        ];
        for (broker, has) in all {
            let drawn: Vec<_> = (0..100).map(|seed| generate(seed, Some(broker), None)).collect();
            assert!(drawn.windows(20).all(|sample| sample.iter().filter(|one| has(one)).count() >= 2));
        }
    }

    #[test]
    fn twenty_seeds_in_a_row_have_coroutines_in_both_places() {
        let all: Vec<_> = (0..100).map(|seed| generate(seed, Some("redis"), None).coroutines).collect();
        for place in [Coroutines::InDrawnPool, Coroutines::InAsyncioPool] {
            assert!(all.windows(20).all(|sample| sample.contains(&Some(place))));
        }
    }

    #[test]
    fn every_call_has_a_worker_and_every_slot_a_holder() {
        for deployment in (0..300)
            .flat_map(|seed| [Some(generate(seed, None, None)), generate_refusal(seed, None)])
            .flatten()
        {
            let consumers = |queue| {
                deployment.workers.iter().filter(move |one| !one.joins && one.queues.contains(&queue))
            };
            assert!(deployment.calls.iter().all(|call| consumers(call.queue).count() > 0), "{deployment}");
            for worker in deployment.workers.iter().filter(|worker| !worker.joins) {
                let holders =
                    deployment.calls.iter().filter(|call| call.holds && consumers(call.queue).eq([worker]));
                assert_eq!(holders.count(), worker.concurrency, "{deployment}");
            }
        }
    }

    #[test]
    fn the_name_of_a_deployment_gives_it_again() {
        for seed in 0..100 {
            let drawn = generate(seed, None, None);
            let broker = drawn.broker.trim_end_matches("-cluster");
            assert_eq!(drawn.to_string(), generate(seed, Some(broker), None).to_string());
        }
    }
}
