//! SIGKILL of a whole worker at any time: of the tasks that are acknowledged early only those are lost that
//! have started.

use std::collections::HashMap;
use std::time::Duration;

use celeriac_testkit::{Process, Signal, eventually, redis};

use super::{DEADLINE, Dice, Kind, Site, rounds};

/// More tasks than a worker begins before it is killed.
const TASKS: u64 = 250;
/// The longest that a worker lives after its first task, in ms.
const LIFE: u64 = 200;

/// How often each task was begun, by its number.
fn begun(site: &Site) -> HashMap<u64, u64> {
    let notes = std::fs::read_to_string(site.files.path().join("begun")).unwrap_or_default();
    let mut begun = HashMap::new();
    // A line without its end is being written.
    for line in notes.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        *begun.entry(line.trim().parse().unwrap()).or_default() += 1;
    }
    begun
}

fn size(site: &Site) -> u64 {
    std::fs::metadata(site.files.path().join("begun")).map_or(0, |notes| notes.len())
}

fn start(site: &Site, kind: Kind, pool: &str) -> Process {
    site.worker(kind, &["-P", pool, "-c", "4", "-n", "w1@test", "--without-mingle", "--without-gossip"])
}

/// Kills a worker with its group again and again, and lets the last one do what is left.
fn kill_again_and_again(kind: Kind, pool: &str, site: &Site) {
    let rounds = rounds();
    let (mut dice, tasks) = (Dice::new(), TASKS * rounds);
    eprintln!("CELERIAC_TEST_SEED={}", dice.0);
    site.python(&["killed.py", &tasks.to_string()]);
    for _ in 0..rounds {
        let before = size(site);
        let worker = start(site, kind, pool);
        eventually(DEADLINE, "a task that begins", || (size(site) > before).then_some(()));
        std::thread::sleep(Duration::from_micros(dice.below(LIFE * 1000)));
        worker.kill();
    }
    let at_the_kills = begun(site);
    let worker = start(site, kind, pool);
    let missing = || (0..tasks).filter(|number| !begun(site).contains_key(number)).count();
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
    let repeated: u64 = begun(site).values().map(|times| times - 1).sum();
    let count = at_the_kills.len();
    eprintln!(
        "{kind:?}, {pool}: {rounds} kills after {count} of {tasks} tasks: {lost} lost, {repeated} begun again"
    );
    assert_eq!(lost, 0, "tasks that were acknowledged and that no process has begun");
}

#[test]
fn only_what_has_started_is_lost_with_rabbitmq() {
    kill_again_and_again(Kind::Celeriac, "prefork", &Site::new("", "killed"));
}

#[test]
fn only_what_has_started_is_lost_with_redis() {
    kill_again_and_again(Kind::Celeriac, "prefork", &Site::with_broker("", "killed", redis().fresh_url()));
}

#[test]
fn only_what_has_started_is_lost_of_threads() {
    kill_again_and_again(Kind::Celeriac, "threads", &Site::new("", "killed"));
}

#[test]
fn only_what_has_started_is_lost_beside_an_event_loop() {
    kill_again_and_again(Kind::Celeriac, "asyncio", &Site::new("", "killed"));
}

/// For comparison: how many tasks Celery's worker begins again.
#[test]
#[ignore = "tests Celery, not celeriac: run it with `-- --ignored`"]
fn only_what_has_started_is_lost_with_celery() {
    kill_again_and_again(Kind::Celery, "prefork", &Site::new("", "killed"));
}
