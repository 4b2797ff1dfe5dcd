//! Runs whole deployments in virtual time: the real dispatch machines and the real judge, with models of the broker, the
//! executors and the store of limits. It is a module of the crate, because the machine is private.
//!
//! `SEED=17 cargo xtask test one_seed_gives_one_trace --no-capture` prints a trace.

mod broker;
mod checks;
mod plan;
mod worker;
mod world;

use self::plan::{Plan, Planted};
use self::world::World;

fn run(seeds: std::ops::Range<u64>) {
    let failures: Vec<_> =
        seeds.filter_map(|seed| Some((seed, World::run(Plan::draw(seed)).violation?))).collect();
    let shown: Vec<_> = failures.iter().take(12).map(|(seed, why)| format!("seed {seed}: {why}")).collect();
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), shown.join("\n"));
}

#[test]
fn the_rules_hold_for_500_seeds() {
    run(0..500);
}

#[test]
fn the_rules_hold_for_500_more() {
    run(500..1_000);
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
        (Planted::NeverAsksTheJudge, "beside itself"),
        (Planted::IgnoresPriorities, "urgent"),
    ] {
        let run = |seed| World::run(Plan { planted: Some(planted), ..Plan::draw(seed) }).violation;
        assert!((0..1_000).filter_map(run).any(|why| why.contains(expected)), "{planted:?}");
    }
}

mod long {
    #[test]
    fn the_rules_hold_for_5000_more() {
        super::run(1_000..6_000);
    }
}
