//! Checks the scheduling of several machines in virtual time, against models of RabbitMQ's and Redis's prefetch limits.
//! Whether a task is lost or runs twice is the subject of `tests/simulation.rs`, which runs whole workers.
//!
//! `SEED=17 cargo xtask test one_seed_gives_one_trace --no-capture` prints a trace.

mod broker;
mod checks;
mod plan;
mod worker;
mod world;

use self::plan::{Call, Kind, MS, Plan, Planted, SECOND, Settings};
use self::world::World;

fn run(draw: fn(u64) -> Plan, seeds: std::ops::Range<u64>) {
    let failures: Vec<_> = seeds.filter_map(|seed| Some((seed, World::run(draw(seed)).violation?))).collect();
    let shown: Vec<_> = failures.iter().take(12).map(|(seed, why)| format!("seed {seed}: {why}")).collect();
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), shown.join("\n"));
}

#[test]
fn the_rules_hold_for_500_seeds() {
    run(Plan::draw, 0..500);
}

#[test]
fn standard_delivery_holds_what_celery_holds() {
    run(Plan::standard, 0..500);
}

#[test]
fn a_departure_from_celery_is_found() {
    for (planted, expected) in
        [(Planted::Adapts, "standard delivery"), (Planted::NeverFetches, "holds fewer")]
    {
        let run = |seed| World::run(Plan { planted: Some(planted), ..Plan::standard(seed) }).violation;
        assert!((0..500).filter_map(run).any(|why| why.contains(expected)), "{planted:?}");
    }
}

#[test]
fn the_backlog_of_one_queue_does_not_keep_the_task_of_another_going_round() {
    for (kind, acks_late, count) in
        [(Kind::Classic, false, 2), (Kind::Classic, true, 5), (Kind::Quorum, false, 3)]
    {
        let settings = Settings {
            kind,
            acks_late,
            latency: MS,
            queues: 2,
            used: 2,
            is_adaptive: true,
            shares: false,
            multiplier: None,
            is_disabled: false,
            has_store: false,
            is_observed: false,
        };
        let call =
            |id| Call { id, length: 2 * SECOND + id as u64 % 7 * MS, is_late: acks_late, ..Call::default() };
        let calls = (0..200)
            .map(call)
            .chain([Call { queue: 1, sent: 5 * SECOND, eta: 5 * SECOND, ..call(200) }])
            .collect();
        let workers = (0..count).map(|number| (number * 2 * SECOND / count, 1)).collect();
        let world =
            World::run(Plan { settings, workers, calls, faults: Vec::new(), planted: None, is_traced: true });
        let place = world
            .trace
            .iter()
            .filter(|line| line.contains(" starts "))
            .position(|line| line.ends_with(" 200"));
        assert!(world.violation.is_none() && place < Some(50), "{kind:?}: {place:?}, {:?}", world.violation);
    }
}

#[test]
fn one_seed_gives_one_trace() {
    let seeds = std::env::var("SEED").map_or(0..=9, |seed| seed.parse().unwrap()..=seed.parse().unwrap());
    for seed in seeds {
        let trace = || World::run(Plan { is_traced: true, ..Plan::draw(seed) }).trace;
        let first = trace();
        println!("{}", first.join("\n"));
        assert!(first.len() > 10 && first == trace(), "seed {seed}");
    }
}

#[test]
fn each_planted_fault_is_found() {
    for (planted, expected) in [
        (Planted::CountsItselfAsAnother, "no consumer"),
        (Planted::AnnouncesTooSoon, "received twice"),
        (Planted::NeverRecalls, "is idle"),
        (Planted::ReturnsToQuorumQueues, "delivery count"),
        (Planted::IgnoresPriorities, "urgent"),
    ] {
        let run = |seed| World::run(Plan { planted: Some(planted), ..Plan::draw(seed) }).violation;
        assert!((0..1_000).filter_map(run).any(|why| why.contains(expected)), "{planted:?}");
    }
}

#[test]
#[cfg_attr(debug_assertions, should_panic = "more tasks leave")]
fn a_miscount_panics_only_in_a_debug_build() {
    assert_eq!(super::state::recount(0, -1, super::State::Ready), 0);
}

mod long {
    #[test]
    fn the_rules_hold_for_5000_more() {
        super::run(super::Plan::draw, 500..5_500);
        super::run(super::Plan::standard, 500..2_000);
    }
}
