//! SIGKILL of a whole worker while it stores results and sends the next tasks of chains and chords.

use std::time::Duration;

use celeriac_testkit::eventually;

use super::on_redis;
use super::{Dice, rounds};
use crate::hosted::hosted;
use crate::project::{self, DEADLINE, NO_BACKOFF, Program, Project, redis_cli, stop};

/// Sets of nine tasks for each kill: more than a worker runs before it.
const SETS: u64 = 40;
const PROCESSES: u64 = 4;

fn kill_again_and_again(project: &Project) {
    // Each round adds results that the client has to read.
    let (mut dice, rounds) = (Dice::new(), rounds().min(100));
    eprintln!("CELERIAC_TEST_SEED={}", dice.0);
    let client = |function: &str| {
        let call = format!("workflows.{function}(range({})) ", SETS * rounds);
        let ending = if function == "send" { "; print(0)" } else { "" };
        project.json(&["-c", &format!("import steady, workflows; {call}{ending}")])
    };
    // Results are on their way at each kill.
    let (backend, _network) = project.distant_backend(Duration::from_millis(1));
    let start = || {
        let mut worker = project.line(Program::Celeriac, "worker -l info -I workflows --without-mingle");
        worker.args(["-c", &PROCESSES.to_string(), NO_BACKOFF]);
        project::start(worker.env("BACKEND", &backend).env("CELERY_RESULT_BACKEND", &backend), " ready.")
    };
    let stored = || redis_cli(&project.backend, &["DBSIZE"]).trim().parse::<u64>().unwrap();
    client("send");
    for _ in 0..rounds {
        // Every set has at least seven keys at its end, and has one from the start.
        let enough = (stored() + 1 + dice.below(SETS)).min(7 * SETS * rounds);
        let worker = start();
        eventually(DEADLINE, "more results", || (stored() >= enough).then_some(()));
        worker.kill();
    }
    let worker = start();
    eventually(DEADLINE * 5, "the results of late tasks, chains and chords", || {
        (client("print_missing").as_array().unwrap()[1..] == [0, 0, 0]).then_some(())
    });
    stop(&worker);
    let early = client("print_missing")[0].as_u64().unwrap();
    eprintln!("{rounds} kills: {early} early tasks have returned without a result");
    // As with Celery, a process loses the result that it is about to store, and no other.
    assert!(early <= PROCESSES * rounds);
}

#[test]
fn results_chains_and_chords_outlive_kills_with_rabbitmq() {
    kill_again_and_again(&hosted("", "steady"));
}

#[test]
fn results_chains_and_chords_outlive_kills_with_redis() {
    kill_again_and_again(&on_redis(hosted("", "steady")));
}
