//! Python's `celery inspect` and `celery control` with a Python worker and one of celeriac.

use std::process::Command;

use celeriac_testkit::{PYAPP, Process, Python, Signal, example_bin, rabbitmq};

use super::{ours, python, theirs};
use crate::project::DEADLINE;

/// Compares the replies: the names of keys, the types of values, and texts without the name of the node.
const COMPARE: &str = include_str!("../scripts/cluster_remote_compare.py");

/// Runs every command by Celery's own command line.
const COMMAND_LINE: &str = include_str!("../scripts/cluster_remote_command_line.py");

#[test]
fn both_command_lines_work_on_both() {
    let vhost = rabbitmq().vhost();
    let worker = ours(&vhost, "rs", &[]);
    let _python_worker = theirs(&vhost, "py", &[]);
    assert_eq!(python(&vhost, COMMAND_LINE).trim(), "done", "{}", worker.log());
    for name in ["active", "registered", "stats", "conf", "active_queues"] {
        let mut command = Command::new(example_bin("hello"));
        command.args(["-b", &vhost.url(), "-C", "inspect", "-t", "30", "-d", "rs@test,py@test", name]);
        let asking = Process::start(&command);
        assert_eq!(asking.wait(DEADLINE).code(), Some(0), "{name}: {}", asking.log());
        let out = asking.stdout();
        assert!(out.contains("->  rs@test: OK") && out.contains("->  py@test: OK"), "{name}: {out}");
    }
    let shutdown = Python::find()
        .command()
        .args(["-m", "celery", "-A", "pyapp", "control", "-t", "30", "-d", "rs@test", "shutdown"])
        .current_dir(PYAPP)
        .env("BROKER", vhost.url())
        .output();
    shutdown.unwrap();
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
}

#[test]
fn celerys_dump_prints_our_events() {
    let vhost = rabbitmq().vhost();
    let mut command = Python::find().command();
    command.args(["-m", "celery", "-A", "pyapp", "events", "--dump"]).current_dir(PYAPP);
    let dump = Process::start(command.env("BROKER", vhost.url()));
    dump.wait_for_line("starting capture", DEADLINE);
    let worker = ours(&vhost, "rs", &["-E"]);
    // It starts to receive shortly after it says so. If it misses an event, the next heartbeat arrives.
    dump.wait_for_line("rs@test", DEADLINE);
    let id = python(&vhost, "print(app.send_task('tasks.add', (2, 3)).id)");
    for subject in ["received", "started", "succeeded"] {
        let line = dump.wait_for_line(&format!("task {subject}: tasks.add({})", id.trim()), DEADLINE);
        assert!(line.starts_with("rs@test ["), "{line}");
    }
    worker.signal(Signal::TERM);
    dump.wait_for_line("shutdown", DEADLINE);
}

mod ci {
    use super::*;

    #[test]
    fn both_answer_alike() {
        let vhost = rabbitmq().vhost();
        let worker = ours(&vhost, "rs", &[]);
        let python_worker = theirs(&vhost, "py", &[]);
        let out = python(&vhost, COMPARE);
        assert_eq!(out.trim(), "done", "{}\n{}", worker.log(), python_worker.log());
        assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
        assert!(worker.log().contains("Got shutdown from remote"), "{}", worker.log());
    }
}
