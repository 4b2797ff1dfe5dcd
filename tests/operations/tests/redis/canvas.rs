//! The same workflows with a client and a worker of each language.
//!
//! Celery alone is the reference, but it hangs or changes results in some shapes. So a model says what should happen.
//! Rust alone must always agree with the model, and the mixes wherever Celery does.

mod cases;
mod model;
mod native;

use std::collections::BTreeMap;
use std::time::Duration;
use std::{env, fs, thread};

use celeriac_testkit::{CeleryWorker, PYAPP, Process, Python, TempDir, eventually};
use futures_util::future::join_all;
use serde_json::Value as Json;
use tokio::runtime::Runtime;

use self::cases::{Case, Kind, Node};
use self::model::{End, Outcome};
use self::native::{Runs, Started};
use crate::project::{DEADLINE, Project, held_tasks, redis_cli};

/// `CELERIAC_TEST_SEED` chooses other workflows.
#[test]
fn random_workflows_end_as_on_celery() {
    let seed = env::var("CELERIAC_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let right = compare(&cases::random(seed, 500));
    assert!(right >= 380, "Celery agrees with the model in only {right} workflows, so few were compared");
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Language {
    Python,
    Rust,
}

/// Runs all cases in all mixes. Returns in how many of them Celery agrees with the model.
fn compare(cases: &[Case]) -> usize {
    use Language::{Python, Rust};
    let expected: Vec<_> = cases.iter().map(Outcome::expected).collect();
    let mixes = [(Python, Python), (Rust, Rust), (Python, Rust), (Rust, Python)];
    let finished = thread::scope(|scope| {
        let threads = mixes.map(|(client, worker)| scope.spawn(move || Finished::run(cases, client, worker)));
        threads.map(|thread| thread.join().unwrap())
    });
    let celery = finished[0].outcomes(&vec![false; cases.len()]);
    let is_right: Vec<_> = celery.iter().zip(&expected).map(|(seen, expected)| seen == expected).collect();
    let mut faults = Vec::new();
    for ((client, worker), finished) in mixes.into_iter().zip(&finished) {
        let is_strict = |(case, &right): (&Case, &bool)| match (client, worker) {
            (Rust, Rust) => true,
            (Python, Rust) => right && !model::misses_an_errback_of_celery(case),
            _ => right,
        };
        let is_strict: Vec<_> = cases.iter().zip(&is_right).map(is_strict).collect();
        let mut classes = BTreeMap::<_, usize>::new();
        for (i, seen) in finished.outcomes(&is_strict).iter().enumerate() {
            let (workflow, expected) = (&cases[i].workflow, &expected[i]);
            *classes.entry(class(workflow, seen, expected)).or_default() += 1;
            let text =
                format!("{client:?} client, {worker:?} worker: {workflow}\n  {seen:?}\n  {expected:?}");
            if is_strict[i] && seen != expected {
                faults.push(text);
            }
        }
        println!("{client:?} client, {worker:?} worker: {classes:?}");
    }
    assert!(faults.is_empty(), "{} differ (seen, then expected):\n{}", faults.len(), faults.join("\n"));
    is_right.into_iter().filter(|&right| right).count()
}

/// How an outcome differs from that of the model.
fn class(workflow: &Node, seen: &Outcome, expected: &Outcome) -> &'static str {
    let mut errbacks = Vec::new();
    let mut pending = vec![workflow];
    while let Some(node) = pending.pop() {
        errbacks.extend(node.on_error.as_ref().map(|errback| errback.tag));
        pending.extend(&node.children);
    }
    let tasks = |outcome: &Outcome| -> Vec<_> {
        outcome.runs.iter().filter(|(tag, _)| !errbacks.contains(tag)).cloned().collect()
    };
    let has_lone_member = workflow.any(&|node| node.kind == Kind::Group && node.children.len() == 1);
    match (&seen.end, &expected.end) {
        _ if seen == expected => "as the model",
        (End::Refused(_), _) => "the client raises",
        (End::Hangs, End::Failure(_)) => "hangs after a failure",
        (End::Hangs, _) => "hangs without a failure",
        (End::Failure(_), End::Value(_)) => "fails without cause",
        (End::Value(_), End::Failure(_)) => "hides a failure",
        (End::Failure(seen), End::Failure(expected)) if seen != expected => "another kind of failure",
        (seen_end, end) if seen_end == end && tasks(seen) == tasks(expected) => "other error callbacks",
        _ if has_lone_member => "other values or runs, with a group of one",
        _ => "other values or runs",
    }
}

/// One mix of a client and a worker, after the worker has run all that it will.
struct Finished {
    sent: Sent,
    runs: Vec<(usize, u32, Json)>,
    runtime: Runtime,
}

enum Sent {
    ByPython(Vec<End>),
    ByRust(Vec<Started>),
}

impl Finished {
    fn run(cases: &[Case], client: Language, worker: Language) -> Self {
        let (project, folder, runs) = (Project::on_redis(""), TempDir::new(), Runs::default());
        let runs_file = folder.write("runs", "").display().to_string();
        let env = [("BROKER", &*project.broker), ("BACKEND", &project.backend), ("RUNS", &runs_file)];
        let python = |call: &str, input: &str| {
            let input = folder.write("input", input).display().to_string();
            Python::find().run(&format!("import sys, canvas_app; canvas_app.{call}"), &[&input], &env)
        };
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let _context = runtime.enter();
        // The worker starts after the client has sent everything, so that each run has the same order of messages.
        let (mut tuples, mut started) = (String::new(), Vec::new());
        if client == Language::Python {
            tuples = python("send(sys.argv[1])", &serde_json::to_string(cases).unwrap());
        } else {
            let app = native::app(&project, Runs::default());
            started = cases.iter().map(|case| runtime.block_on(Started::new(&app, case))).collect();
        }
        if worker == Language::Python {
            let options = ["-P", "solo", "--without-mingle", "--without-gossip", "--without-heartbeat"];
            let _worker = CeleryWorker::start(PYAPP, "canvas_app", &options, &env);
            let script = ["-c", "import canvas_app; canvas_app.wait_until_idle()"];
            let waiter = Process::start(Python::find().command().args(script).envs(env));
            wait_while_it_works(
                || fs::metadata(&runs_file).unwrap().len(),
                || waiter.exit_status().is_some(),
            );
            assert!(waiter.wait(DEADLINE).success(), "{}", waiter.log());
            let lines = fs::read_to_string(&runs_file).unwrap();
            runs.lock().unwrap().extend(lines.lines().map(|line| serde_json::from_str(line).unwrap()));
        } else {
            let app = native::app(&project, runs.clone());
            runtime.spawn(app.worker().run());
            // One script, because a task moves from the queue to the leases. Those of recovery's records may stay.
            let all = "return {redis.call('LRANGE', 'celery', 0, 0), redis.call('HVALS', 'unacked')}";
            let is_idle = || held_tasks(&redis_cli(&project.broker, &["EVAL", all, "0"])) == 0;
            wait_while_it_works(|| runs.lock().unwrap().len(), is_idle);
        }
        let sent = match client {
            Language::Python => {
                Sent::ByPython(serde_json::from_str(&python("read(sys.argv[1])", &tuples)).unwrap())
            }
            Language::Rust => Sent::ByRust(started),
        };
        let runs = runs.lock().unwrap().clone();
        Finished { sent, runs, runtime }
    }

    /// Workflows that may hang get little time: their outcomes are only counted.
    fn outcomes(&self, must_end: &[bool]) -> Vec<Outcome> {
        let patience = |must_end| if must_end { DEADLINE / 4 } else { Duration::from_secs(1) };
        let ends = match &self.sent {
            Sent::ByPython(ends) => ends.clone(),
            Sent::ByRust(started) => {
                let ends = started.iter().zip(must_end).map(|(started, &must)| started.end(patience(must)));
                self.runtime.block_on(join_all(ends))
            }
        };
        let runs =
            |case| self.runs.iter().filter(move |run| run.0 == case).map(|run| (run.1, run.2.to_string()));
        ends.into_iter().enumerate().map(|(case, end)| Outcome::new(end, runs(case).collect())).collect()
    }
}

/// Waits until a worker is idle. Its whole work may take long on a busy machine, so the deadline is for each step.
fn wait_while_it_works<T: PartialEq>(progress: impl Fn() -> T, is_idle: impl Fn() -> bool) {
    while !is_idle() {
        let before = progress();
        // Frequent probes would take the processor from the worker.
        thread::sleep(Duration::from_millis(100));
        eventually(DEADLINE, "the worker goes on", || (progress() != before || is_idle()).then_some(()));
    }
}

#[test]
fn the_examples_of_the_canvas_guide_end_as_on_celery() {
    let (cases, promised) = cases::guide();
    for (case, promised) in cases.iter().zip(promised) {
        assert_eq!(Outcome::expected(case).end, promised, "{}", case.workflow);
    }
    assert_eq!(compare(&cases), cases.len());
}
