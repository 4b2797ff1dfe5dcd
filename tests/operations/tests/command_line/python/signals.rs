//! The signals of Celery's main process reach the receivers of an app.

use celeriac_testkit::{Process, Python, Signal, Vhost, eventually, rabbitmq};

use crate::command_line::python::APP;
use crate::project::{DEADLINE, Program, Project, end};

/// Writes a line for each signal: its name, the type of its sender, and the arguments that receivers use.
const RECEIVERS: &str = include_str!("../../scripts/python_signals_receivers.py");

/// Sends a task, an unknown one, an expired one, and two messages that are no tasks.
const CLIENT: &str = include_str!("../../scripts/python_signals_client.py");

fn start(project: &Project, broker: &str) -> Process {
    let args = ["-A", "proj", "worker", "-l", "info", "-c", "1", "-n", "w1@box", "--heartbeat-interval", "1"];
    // RabbitMQ drops an expired message unless it can deliver it at once.
    let args = [&args[..], &["--prefetch-multiplier", "4"]].concat();
    let worker = Process::start(
        project.command(Program::Celeriac, &args).env("BROKER", broker).env("CELERIAC_WAIT_FOR_UNKNOWN", "0"),
    );
    worker.wait_for_line(" ready.", DEADLINE);
    worker
}

#[test]
fn signals_of_the_main_process_reach_their_receivers() {
    let project = Project::without_servers(&format!("{APP}{RECEIVERS}"));
    let vhost = Vhost::new(rabbitmq());
    let broker = vhost.url();
    let worker = start(&project, &broker);
    let mut client = Python::find().command();
    let client = client.args(["-c", CLIENT]).current_dir(project.dir.path()).env("BROKER", &broker);
    assert!(client.status().unwrap().success());
    let told = || std::fs::read_to_string(project.dir.path().join("told")).unwrap_or_default();
    let wait = |line: &str| {
        eventually(DEADLINE, line, || told().lines().any(|told| told.contains(line)).then_some(()));
    };
    wait("celeryd_init str 1");
    wait("worker_init Worker");
    wait("worker_ready Consumer");
    wait("task_received Consumer ('proj.add', 'good', [2, 3])");
    wait("task_unknown Consumer ('proj.gone', 'gone', 'NotRegistered', 'proj.gone')");
    wait("task_revoked add ('late', False, None, True)");
    wait(r#"task_rejected Consumer ('own', {'no': 'task'}, 'None')"#);
    wait(r#"task_rejected Consumer ('bad', [[], {}, {}], "InvalidTaskError("#);
    wait("heartbeat_sent Heart");
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    let told = told();
    assert!(!told.contains("task_received Consumer ('proj.add', 'late'"), "{told}");
    let tail: Vec<_> = told.lines().filter(|line| line.starts_with("worker_shut")).collect();
    assert_eq!(
        tail,
        ["worker_shutting_down str ('SIGTERM', 'Warm', 0)", "worker_shutdown Worker "],
        "{told}"
    );
}

/// A common liveness probe.
const PROBE: &str = include_str!("../../scripts/python_signals_probe.py");

#[test]
fn a_bootstep_with_a_timer_runs_while_the_worker_does() {
    for signal in [Signal::TERM, Signal::QUIT] {
        let project = Project::without_servers(&format!("{APP}{PROBE}"));
        let alive = project.dir.path().join("alive");
        let vhost = Vhost::new(rabbitmq());
        let worker = start(&project, &vhost.url());
        eventually(DEADLINE, "a sign of life", || alive.exists().then_some(()));
        assert_eq!(end(&worker, &[signal]), Some(0), "{}", worker.log());
        assert!(!alive.exists(), "{signal:?}: {}", worker.log());
    }
}

/// A task that records its start, and that its `finally` block ran.
const UNWOUND: &str = include_str!("../../scripts/python_signals_unwound.py");

#[test]
fn a_terminate_is_a_quit_where_the_environment_says_so() {
    let project = Project::without_servers(&format!("{APP}{RECEIVERS}{UNWOUND}"));
    let vhost = Vhost::new(rabbitmq());
    let mut client = Python::find().command();
    let client = client.args(["-c", "from proj import long\nlong.delay()"]).current_dir(project.dir.path());
    assert!(client.env("BROKER", vhost.url()).status().unwrap().success());
    let args = ["-A", "proj", "worker", "-l", "info", "-c", "1", "-n", "w1@box"];
    let command = &mut project.command(Program::Celeriac, &args);
    let worker = Process::start(command.env("BROKER", vhost.url()).env("REMAP_SIGTERM", "SIGQUIT"));
    let is_there = |name: &str| project.dir.path().join(name).exists();
    eventually(DEADLINE, "the task", || is_there("begun").then_some(()));
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    assert!(is_there("unwound"), "{}", worker.log());
    let told = std::fs::read_to_string(project.dir.path().join("told")).unwrap();
    assert!(told.contains("worker_shutting_down str ('SIGTERM', 'Cold', 1)"), "{told}");
}

#[test]
fn a_cold_shutdown_kills_a_main_process_that_hangs() {
    let hangs = "
import sys, time
from celery import signals

@signals.worker_shutdown.connect
def hang(**_):
    print('it hangs', file=sys.__stderr__, flush=True)
    time.sleep(3600)
";
    let project = Project::without_servers(&format!("{APP}{hangs}"));
    let vhost = Vhost::new(rabbitmq());
    let worker = start(&project, &vhost.url());
    let started = descendants(worker.id());
    worker.signal(Signal::TERM);
    worker.wait_for_line("it hangs", DEADLINE);
    assert_eq!(end(&worker, &[Signal::QUIT]), None, "{}", worker.log());
    worker.wait_for_line("The main process has not answered for 10 s; killing it", DEADLINE);
    eventually(DEADLINE, "the end of all its processes", || {
        let left = started.iter().any(|pid| std::path::Path::new(&format!("/proc/{pid}")).exists());
        (!left).then_some(())
    });
}

#[test]
fn the_main_process_has_only_the_messenger_and_the_pool() {
    let project = Project::without_servers(&format!("{APP}{RECEIVERS}"));
    let vhost = Vhost::new(rabbitmq());
    let worker = start(&project, &vhost.url());
    let started = descendants(worker.id());
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    assert_eq!(started.len(), 2, "{started:?}");
}

/// A task inside C code, where Python's signal handlers do not run.
const STUCK: &str = "
import ctypes

@app.task
def stuck():
    libc = ctypes.PyDLL(None)
    libc.creat(b'started', 0o600)
    libc.sleep(60)
";

#[test]
fn usr1_shows_what_tasks_do() {
    let project = Project::without_servers(&format!("{APP}{STUCK}"));
    let vhost = Vhost::new(rabbitmq());
    let worker = start(&project, &vhost.url());
    let mut client = Python::find().command();
    let client = client.args(["-c", "from proj import stuck\nstuck.delay()"]).current_dir(project.dir.path());
    assert!(client.env("BROKER", vhost.url()).status().unwrap().success());
    eventually(DEADLINE, "the start of the task", || {
        project.dir.path().join("started").exists().then_some(())
    });
    // After a second signal, the main process would print its stack into the child's.
    worker.signal(Signal::USR1);
    worker.wait_for_line(" in stuck", DEADLINE);
    assert!(worker.log().contains("==== ForkPoolWorker-1 pid:"), "{}", worker.log());
    assert_eq!(end(&worker, &[Signal::QUIT]), Some(0), "{}", worker.log());
    assert!(!worker.log().contains("exited with"), "it was ended by the worker: {}", worker.log());
}

/// All descendants of a process.
pub fn descendants(pid: u32) -> Vec<u32> {
    let mut found = Vec::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
        let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace().filter_map(|child| child.parse().ok()) {
            found.push(child);
            found.extend(descendants(child));
        }
    }
    found
}

mod ci {
    use super::*;

    #[test]
    fn a_cold_shutdown_is_told_before_and_not_after() {
        let project = Project::without_servers(&format!("{APP}{RECEIVERS}"));
        let vhost = Vhost::new(rabbitmq());
        let worker = start(&project, &vhost.url());
        assert_eq!(end(&worker, &[Signal::QUIT]), Some(0), "{}", worker.log());
        let told = std::fs::read_to_string(project.dir.path().join("told")).unwrap();
        assert!(told.contains("worker_shutting_down str ('SIGQUIT', 'Cold', 1)"), "{told}");
        assert!(!told.contains("worker_shutdown"), "{told}");
    }
}
