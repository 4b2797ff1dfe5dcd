//! Everything that Celery's prefork worker does for a task (`apps/hosted/features`).

use celeriac_testkit::Process;
use serde_json::{Value, json};

use super::assert_same;
use super::hosted;
use crate::project::{Program, Project, stop};

/// The results of all checks, the events and the log lines of a worker.
fn run(program: Program, options: &[&str]) -> Value {
    let project = hosted("", "features");
    let words = [&["-E", "-c", "4", "-n", "w1@test", "-Q", "celery,ranked"], options].concat();
    let first = project.worker(program, &words);
    let limits = ["--max-tasks-per-child", "2", "--soft-time-limit", "1", "--time-limit", "2.5"];
    // No heartbeat can be late, however busy the machine is: only the first worker watches, and the second has an hour.
    let gossip = ["--without-gossip", "--heartbeat-interval", "3600"];
    let words =
        [&["-E", "-c", "1", "-n", "w2@test", "-Q", "limited"][..], options, &limits, &gossip].concat();
    let second = project.worker(program, &words);
    let mut told = project.json(&["-m", "features.client"]);
    stop(&first);
    stop(&second);
    told["logs"] = json!([log(&project, &first), log(&project, &second)]);
    told
}

fn log(project: &Project, worker: &Process) -> Value {
    let file = project.dir.write(&format!("{}.log", worker.id()), worker.stderr());
    project.json(&["-m", "features.normal", &file.to_string_lossy()])
}

fn compare(options: &[&str]) {
    let (celery, ours) = (run(Program::Celery, options), run(Program::Celeriac, options));
    assert!(celery["checks"].as_object().is_some_and(|checks| checks.len() > 25), "{celery}");
    assert_same(&celery, &ours);
}

#[test]
fn outcomes_events_and_lines_are_celery_s() {
    compare(&[]);
}

#[test]
fn they_are_celery_s_with_a_multiplier_too() {
    compare(&["--prefetch-multiplier", "100"]);
}
