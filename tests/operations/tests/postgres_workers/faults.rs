//! With broker and results in one database, no fault loses or doubles a step of a workflow of late tasks.
//!
//! A seed draws the workflows and the faults. `apps/faults/client.py` does that, and judges.
//!
//! | variable | meaning | default |
//! |---|---|---|
//! | `CELERIAC_TEST_SEED` | the first seed | a new one |
//! | `CELERIAC_TEST_SEEDS` | how many seeds each test plays | 1 |
//! | `CELERIAC_TEST_AT_ONCE` | how many of them at once | 2 |
//! | `CELERIAC_TEST_WORKFLOWS` | the workflows of a seed | 1,000 |
//! | `CELERIAC_TEST_PROGRAM`, `CELERIAC_TEST_RUST_PROGRAM` | the absolute paths of `celeriac`, and of the example `hello` | debug builds |

mod site;

use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, panic, thread};

use self::site::{Route, Site, WORKERS};
use crate::project::Program;

/// The client gives up long before, unless tasks keep ending.
const DEADLINE: Duration = Duration::from_secs(900);
/// So many lines of each worker's warnings are shown after a failure.
const SHOWN_WARNINGS: usize = 15;

fn number(name: &str, default: u64) -> u64 {
    let name = format!("CELERIAC_TEST_{name}");
    env::var(&name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} is no number")))
}

fn play_seeds(program: Program, route: Route) {
    let first = number("SEED", SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs());
    let (seeds, failed) = (Mutex::new(first..first + number("SEEDS", 1)), Mutex::new(Vec::new()));
    let next = || seeds.lock().unwrap().next();
    let work = || {
        while let Some(seed) = next() {
            if panic::catch_unwind(|| play(seed, number("WORKFLOWS", 1000), program, route)).is_err() {
                failed.lock().unwrap().push(seed);
            }
        }
    };
    thread::scope(|scope| (0..number("AT_ONCE", 2).max(1)).for_each(|_| drop(scope.spawn(work))));
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these values of CELERIAC_TEST_SEED fail: {failed:?}");
}

fn play(seed: u64, workflows: u64, program: Program, route: Route) {
    let (begun, title) = (Instant::now(), format!("seed {seed}, {program:?}, {route:?}"));
    let site = Site::new(program, route);
    let language = if program == Program::Hello { "rust" } else { "python" };
    let client = site.client(&format!("{seed} {workflows} {WORKERS} {language}"));
    client.wait_for_line("all are sent", DEADLINE);
    site.start_workers();
    thread::scope(|scope| {
        for line in client.stdout().lines() {
            let ["fault", percent, kind, worker] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            client.wait_for_line(&format!("at {percent}%"), DEADLINE);
            site.inject(scope, kind, worker.parse().unwrap(), percent);
        }
    });
    // A thawed worker has had its chance to do harm when it answers again.
    site.wait_for_thawed_workers();
    site.project.release("calm");
    let has_passed = client.wait(DEADLINE).success();
    let crashed = site.crashed_workers();
    if !has_passed || !crashed.is_empty() {
        let log = client.log();
        let report = log.split_once("at 100%\n").map_or(log.as_str(), |(_, report)| report);
        panic!("{title}\n{}\n{crashed}{report}\n{}", site.journal(), log_lines(&site, report));
    }
    println!("{title}: passed in {:.0?}", begun.elapsed());
}

/// What the workers have logged about the workflows of a report, and their last warnings.
fn log_lines(site: &Site, report: &str) -> String {
    let workflows = report.lines().filter_map(|line| line.strip_prefix("workflow "));
    let ids: Vec<_> = workflows.flat_map(|ids| ids.split(' ')).collect();
    let mut shown = String::new();
    for (name, log) in site.logs() {
        let is_warning = |line: &&str| ["WARN", "ERROR", "CRITICAL"].iter().any(|level| line.contains(level));
        let warnings: Vec<_> = log.lines().filter(is_warning).collect();
        let warnings = &warnings[warnings.len().saturating_sub(SHOWN_WARNINGS)..];
        let is_shown = |line: &&str| warnings.contains(line) || ids.iter().any(|id| line.contains(id));
        shown.extend(log.lines().filter(is_shown).map(|line| format!("{name}: {line:.300}\n")));
    }
    shown
}

#[test]
fn python_directly() {
    play_seeds(Program::Celeriac, Route::Direct);
}

#[test]
fn python_behind_pgbouncer() {
    play_seeds(Program::Celeriac, Route::PgBouncer);
}

#[test]
fn rust_directly() {
    play_seeds(Program::Hello, Route::Direct);
}

#[test]
fn rust_behind_pgbouncer() {
    play_seeds(Program::Hello, Route::PgBouncer);
}

#[test]
fn each_step_is_sent_once() {
    play(1, 200, Program::Celeriac, Route::Direct);
}
