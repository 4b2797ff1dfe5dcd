//! SIGKILL of a whole worker at any time: of the tasks that are acknowledged early only those are lost that
//! have started.

use std::collections::HashMap;
use std::time::Duration;

use celeriac_testkit::{Process, Signal, eventually};

use super::on_redis;
use super::{Dice, rounds};
use crate::hosted::hosted;
use crate::project::{DEADLINE, Program, Project};

/// More tasks than a worker begins before it is killed.
const TASKS: u64 = 250;
/// The longest that a worker lives after its first task, in ms.
const LIFE: u64 = 200;

/// How often each task was begun, by its number.
fn begun(project: &Project) -> HashMap<u64, u64> {
    let notes = std::fs::read_to_string(project.dir.path().join("begun")).unwrap_or_default();
    let mut begun = HashMap::new();
    // A line without its end is being written.
    for line in notes.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        *begun.entry(line.trim().parse().unwrap()).or_default() += 1;
    }
    begun
}

fn size(project: &Project) -> u64 {
    std::fs::metadata(project.dir.path().join("begun")).map_or(0, |notes| notes.len())
}

fn start(project: &Project, program: Program, pool: &str) -> Process {
    project.worker(program, &["-P", pool, "-c", "4", "-n", "w1@test", "--without-mingle", "--without-gossip"])
}

/// Kills a worker with its group again and again, and lets the last one do what is left.
fn kill_again_and_again(program: Program, pool: &str, mut project: Project) {
    project.backend.clear();
    let project = &project;
    let rounds = rounds();
    let (mut dice, tasks) = (Dice::new(), TASKS * rounds);
    eprintln!("CELERIAC_TEST_SEED={}", dice.0);
    let sender = Process::start(project.any_command("python").args(["killed.py", &tasks.to_string()]));
    // The long form sends a quarter of a million tasks.
    assert!(sender.wait(DEADLINE * 10).success(), "{}", sender.log());
    for _ in 0..rounds {
        let before = size(project);
        let worker = start(project, program, pool);
        eventually(DEADLINE, "a task that begins", || (size(project) > before).then_some(()));
        std::thread::sleep(Duration::from_micros(dice.below(LIFE * 1000)));
        worker.kill();
    }
    let at_the_kills = begun(project);
    let worker = start(project, program, pool);
    let missing = || {
        let begun = begun(project);
        (0..tasks).filter(|number| !begun.contains_key(number)).count()
    };
    let mut left = (usize::MAX, 0);
    // While tasks still come, they are not lost.
    let lost = eventually(DEADLINE * 10, "all tasks", || {
        std::thread::sleep(Duration::from_millis(500));
        let missing = missing();
        left = if missing < left.0 { (missing, 0) } else { (missing, left.1 + 1) };
        (missing == 0 || left.1 > 60).then_some(missing)
    });
    worker.signal(Signal::TERM);
    worker.wait(DEADLINE);
    let repeated: u64 = begun(project).values().map(|times| times - 1).sum();
    let count = at_the_kills.len();
    eprintln!(
        "{program:?}, {pool}: {rounds} kills after {count} of {tasks} tasks: {lost} lost, {repeated} begun again"
    );
    assert_eq!(lost, 0, "tasks that were acknowledged and that no process has begun");
}

#[test]
fn only_what_has_started_is_lost_with_rabbitmq() {
    kill_again_and_again(Program::Celeriac, "prefork", hosted("", "killed"));
}

#[test]
fn only_what_has_started_is_lost_with_redis() {
    kill_again_and_again(Program::Celeriac, "prefork", on_redis(hosted("", "killed")));
}

#[test]
fn only_what_has_started_is_lost_of_threads() {
    kill_again_and_again(Program::Celeriac, "threads", hosted("", "killed"));
}

#[test]
fn only_what_has_started_is_lost_beside_an_event_loop() {
    kill_again_and_again(Program::Celeriac, "asyncio", hosted("", "killed"));
}

/// For comparison: how many tasks Celery's worker begins again.
#[test]
#[ignore = "tests Celery, not celeriac: run it with `--run-ignored=only`"]
fn only_what_has_started_is_lost_with_celery() {
    kill_again_and_again(Program::Celery, "prefork", hosted("", "killed"));
}
