//! Soft shutdown, the tasks that a shutdown returns, and a Rust program as process 1.

use std::fs;
use std::process::Command;

use celeriac_testkit::{Process, Signal, eventually};

use crate::health::monitored::{APP, LANGUAGES, Language, Monitored, call, celeriac, worker_command};
use crate::project::{DEADLINE, Program, Project};

const SOFT: &str = "Initiating Soft Shutdown, terminating in 600";
const LONG_TIMEOUT: &str = "worker_soft_shutdown_timeout=600";
const ON_IDLE: &str = "worker_enable_soft_shutdown_on_idle=true";

#[test]
fn an_idle_worker_waits_at_a_cold_shutdown_if_it_is_set_to() {
    let project = Project::on_rabbitmq(APP);
    for language in LANGUAGES {
        let worker = Monitored::start(&project, language, &[LONG_TIMEOUT, ON_IDLE]).process;
        worker.signal(Signal::QUIT);
        worker.wait_for_line(SOFT, DEADLINE);
        assert_eq!(celeriac(&project, &["inspect", "ping", "-d", "w1@box", "-t", "100"]).0, 0);
        worker.signal(Signal::QUIT);
        assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
    }
    let celery = project.worker(Program::Celery, &["-c", "1", "--without-mingle", LONG_TIMEOUT, ON_IDLE]);
    // Celery logs from its signal handler, which fails if it interrupts the line that says "ready".
    project.python("from proj import app\nassert app.control.ping(timeout=100, limit=1)");
    celery.signal(Signal::QUIT);
    celery.wait_for_line(SOFT, DEADLINE);
}

#[test]
fn the_log_counts_the_tasks_that_are_too_many_to_name() {
    let project = Project::on_redis(APP);
    let worker = Monitored::start(&project, Language::Rust, &["worker_eta_task_limit=110"]);
    project.python("from proj import app\nfor _ in range(130): app.send_task('tasks.noop', countdown=600)");
    worker.wait_for_sample("celeriac_tasks_scheduled 130");
    worker.process.signal(Signal::TERM);
    let line = worker.process.wait_for_line("Returning 130 tasks", DEADLINE);
    assert!(line.ends_with("], 30 not listed"), "{line}");
}

/// `command_line/python/init.rs` tests this for Python apps.
#[test]
fn a_rust_program_reaps_orphans_as_process_1() {
    const UNSHARE: [&str; 3] = ["--pid", "--fork", "--kill-child"];
    if !Command::new("unshare").args(UNSHARE).arg("true").status().is_ok_and(|status| status.success()) {
        return celeriac_testkit::skip("needs the right to create process namespaces");
    }
    let project = Project::on_redis(APP);
    let (inner, mut command) =
        (worker_command(&project, Language::Rust, &[]), project.any_command("unshare"));
    command.args(UNSHARE).arg(inner.get_program()).args(inner.get_args());
    let worker = Monitored::run(command);
    let children = |pid: &str| fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    let first = children(&worker.process.id().to_string()).trim().to_owned();
    // As a health check of the container that leaves a process behind.
    let hold = project.dir.write("hold", "");
    let script = "while [ -e hold ]; do sleep 0.05; done &";
    let check = Process::start(
        project.any_command("nsenter").args(["--pid", "--target", &first, "sh", "-c", script]),
    );
    assert!(check.wait(DEADLINE).success(), "{}", check.log());
    assert_ne!(children(&first), "");
    fs::remove_file(hold).unwrap();
    eventually(DEADLINE, "the end of the orphan", || children(&first).is_empty().then_some(()));
}

mod ci {
    use super::*;

    #[test]
    fn an_idle_worker_ends_without_the_setting_at_a_warm_shutdown_and_at_the_timeout() {
        let project = Project::on_rabbitmq(APP);
        for (settings, signal, waits) in [
            (&[LONG_TIMEOUT][..], Signal::QUIT, false),
            (&[LONG_TIMEOUT, ON_IDLE], Signal::TERM, false),
            (&["worker_soft_shutdown_timeout=0.1", ON_IDLE], Signal::QUIT, true),
        ] {
            let worker = Monitored::start(&project, Language::Rust, settings).process;
            worker.signal(signal);
            assert!(worker.wait(DEADLINE).success());
            let log = worker.log();
            assert_eq!((log.contains("Soft Shutdown"), log.contains("Returning")), (waits, false), "{log}");
        }
    }

    #[test]
    fn the_log_names_exactly_the_tasks_that_a_remapped_sigterm_returns() {
        for (language, is_late) in
            LANGUAGES.into_iter().flat_map(|language| [(language, true), (language, false)])
        {
            let project = Project::on_redis(APP);
            let settings = [
                "worker_soft_shutdown_timeout=0.2",
                "--prefetch-multiplier=4",
                &format!("task_acks_late={is_late}"),
            ];
            let mut command = worker_command(&project, language, &settings);
            command.env("REMAP_SIGTERM", "SIGQUIT");
            let worker = Monitored::run(command);
            let running = call(&project, &["tasks.block", "-a", "[600]"]);
            worker.wait_for_sample("celeriac_tasks_running 1");
            let waiting =
                [call(&project, &["tasks.noop"]), call(&project, &["tasks.noop", "--countdown", "600"])];
            worker.wait_for_sample("celeriac_tasks_scheduled 1");
            worker.process.signal(Signal::TERM);
            assert!(worker.process.wait(DEADLINE).success());

            let log = worker.process.log();
            let (before, after) = log.split_once("Initiating Soft Shutdown").expect(&log);
            let (_, named) = before.split_once("Returning 2 tasks to their queues: ").expect(&log);
            assert!(waiting.iter().all(|id| named.contains(&format!("tasks.noop[{id}]"))), "{log}");
            let cancelled = format!("Returning 1 task to its queue: tasks.block[{running}]");
            assert_eq!(after.contains(&cancelled), is_late, "{log}");
            let (_, purged) = celeriac(&project, &["purge", "-f"]);
            assert!(purged.contains(&format!("Purged {} messages", 2 + u8::from(is_late))), "{purged}");
        }
    }
}
