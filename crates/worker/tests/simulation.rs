//! Runs whole workers through seeded faults in virtual time, with recovery and limits, and checks their guarantees.
//!
//! `SEED=17 cargo xtask test simulation::one_seed --no-capture` prints the plan, the journal and the log of a seed.
//! Larger fleets go through storms, and keep to a budget.
//!
//! | file | job |
//! |---|---|
//! | `plan` | draws workers, calls and faults |
//! | `world` | plays them |
//! | `process` | one worker, with its tasks and its result store |
//! | `broker`, `link`, `network` | the broker in memory, and connections to it that delay, stall and break |
//! | `journal`, `rules` | what has happened, and what must not |
//! | `system` | clocks, random numbers and threads that repeat |
//! | `budgets` | what a worker may cost in each storm |
//! | `storms`, `fleet` | what happens to a fleet, and its workers |
//! | `meter` | the capacity of its broker, and the counts |

mod broker;
mod budgets;
mod fleet;
mod journal;
mod link;
mod meter;
mod network;
mod plan;
mod process;
mod rules;
mod storms;
mod system;
mod world;

use std::process::{Command, Output};
use std::{env, fs};

use self::plan::Plan;
use crate::log::Log;

/// Set for the process that plays a seed.
const PLAYS: &str = "CELERIAC_TEST_PLAYS_SEED";

fn play(seed: u64) -> Output {
    play_apart(PLAYS, &seed.to_string())
}

/// Each play needs a new process: tokio seeds `select!` from a counter of the process, and the clocks are the process's too.
fn play_apart(variable: &str, value: &str) -> Output {
    let folder = env::temp_dir().join(format!("celeriac-simulation-{}", uuid::Uuid::new_v4()));
    fs::create_dir(&folder).unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", "simulation::one_seed_repeats_exactly", "--nocapture", "--test-threads=1"])
        .env(variable, value)
        .env("TMPDIR", &folder)
        .env("TZ", "UTC")
        .current_dir(&folder)
        .output();
    fs::remove_dir_all(folder).unwrap();
    output.unwrap()
}

/// tokio would catch the panic of a spawned task.
fn exit_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(1);
    }));
}

fn number_in(variable: &str) -> Option<u64> {
    env::var(variable).ok().map(|number| number.parse().unwrap())
}

fn play_here(seed: u64) -> ! {
    exit_on_panic();
    let plan = Plan::draw(seed);
    println!("\n{plan}");
    system::run(seed, plan.is_one_machine, async || {
        let log = Log::record();
        world::play(&plan).await;
        println!("{log}");
    });
    let broken = rules::broken(&plan, &journal::read());
    broken.iter().for_each(|rule| eprintln!("{rule}"));
    std::process::exit(i32::from(!broken.is_empty()));
}

fn check(seeds: impl Iterator<Item = u64>) {
    let mut failures = Vec::new();
    for seed in seeds {
        let Output { status, stderr, .. } = play(seed);
        if !status.success() {
            failures.push(format!("seed {seed}: {}", String::from_utf8_lossy(&stderr)));
        }
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.concat());
}

#[test]
fn one_seed_repeats_exactly() {
    budgets::play_if_asked();
    if let Some(seed) = number_in(PLAYS) {
        play_here(seed);
    }
    for seed in number_in("SEED").map_or(0..10, |seed| seed..seed + 1) {
        let first = play(seed);
        let journal = String::from_utf8_lossy(&first.stdout);
        println!("{journal}{}", String::from_utf8_lossy(&first.stderr));
        assert!(journal.contains("Sent") && first == play(seed), "seed {seed}");
    }
}

#[test]
fn the_guarantees_hold_for_100_seeds() {
    check(0..100);
}

#[test]
fn the_guarantees_hold_for_100_more() {
    check(100..200);
}

/// Those of the tier `long` that have found a fault.
#[test]
fn the_guarantees_hold_for_telling_seeds() {
    check([420, 423, 856, 877].into_iter());
}

mod long {
    #[test]
    fn the_guarantees_hold_for_800_more() {
        super::check(200..1_000);
    }
}
