//! What the recovery of dead workers' tasks costs on RabbitMQ, where hosted brokers bill by message and by connection.

use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::{Process, Python, RabbitMq, eventually};

use crate::bench::table::print;
use crate::launcher::{Launcher, start_worker};

const WORKERS: usize = 2;
const TASKS: usize = 80;
const SEND: &str =
    "import sys, pyapp\nfor _ in range(int(sys.argv[1])): pyapp.sleep.delay(float(sys.argv[2]))";
/// These would send messages of their own.
const QUIET: &str = "--without-gossip --without-mingle --without-heartbeat";

/// Runs short tasks and then long ones, on Celery's workers and on celeriac's with and without recovery.
pub fn measure(celeriac: &Path) -> Result<()> {
    let setups = [
        ("Celery", None, "", false),
        ("celeriac", Some(celeriac), "true", false),
        ("with acks_late", Some(celeriac), "true", true),
        ("without recovery", Some(celeriac), "false", false),
    ];
    let mut rows = Vec::new();
    for (name, program, recovery, is_late) in setups {
        let server = RabbitMq::start_counted();
        let launcher = Launcher::as_in_tests(&Python::find())
            .env("BROKER", server.url())
            .envs([("CELERIAC_RECOVERY", recovery), ("ACKS_LATE", if is_late { "1" } else { "0" })]);
        let line = |number| format!("-A pyapp worker -l info -c 4 -n w{number}@bench {QUIET}");
        let workers: Vec<_> =
            (0..WORKERS).map(|number| start_worker(&launcher.celery(program, &line(number)))).collect();
        let costs = ["0.1", "1.5"].map(|seconds| run(&server, &workers, seconds));
        rows.push([&[name.to_owned()][..], &costs.concat()].concat());
    }
    let head = [
        "2 workers",
        "short tasks: further messages each",
        "connections",
        "long tasks: the same",
        "connections",
    ];
    print(&head, &rows);
    Ok(())
}

/// The messages that the workers publish for each task, and their connections at its end.
fn run(server: &RabbitMq, workers: &[Process], seconds: &str) -> [String; 2] {
    let done = || workers.iter().map(|worker| worker.log().matches("succeeded in").count()).sum::<usize>();
    let (before, expected) = (server.totals().published, done() + TASKS);
    Python::find().run(SEND, &[&TASKS.to_string(), seconds], &[("BROKER", &server.url())]);
    eventually(Duration::from_secs(120), "all tasks", || (done() >= expected).then_some(()));
    // The last record is closed by then.
    thread::sleep(Duration::from_secs(1));
    let after = server.totals();
    [format!("{:.2}", (after.published - before) as f64 / TASKS as f64 - 1.0), after.connections.to_string()]
}
