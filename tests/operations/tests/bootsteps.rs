//! The app's own bootsteps.

use std::fs;

use celeriac_testkit::{Process, Signal, Vhost, eventually, free_port, rabbitmq};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/bootsteps.py");
const BOTH: [Program; 2] = [Program::Celeriac, Program::Celery];
const OPTIONS: [&str; 6] = ["-n", "w@h", "-c", "1", "--without-mingle", "--colour=blue"];
const STARTED: &str = "Liveness.start, Reader.start w@h, Orders.start";

/// What the steps have noted.
fn calls(project: &Project) -> String {
    let calls = fs::read_to_string(project.dir.path().join("calls")).unwrap_or_default();
    calls.trim_end().replace('\n', ", ")
}

fn wait_for_calls(project: &Project, expected: &str) {
    eventually(DEADLINE, expected, || calls(project).contains(expected).then_some(()));
}

fn start(project: &Project, program: Program, options: &[&str]) -> Process {
    Process::start(
        project.command(program, &["-A", "proj", "worker", "-l", "info"]).args(OPTIONS).args(options),
    )
}

/// An app with one more step, whose class has this body.
fn with_step(blueprint: &str, body: &str) -> Project {
    let step = format!("class Odd(bootsteps.StartStopStep):\n    {body}\napp.steps['{blueprint}'].add(Odd)");
    Project::on_rabbitmq(&format!("{APP}\n{step}"))
}

#[test]
fn consumer_steps_restart_with_the_connection_and_a_cold_shutdown_terminates_as_in_celery() {
    for program in BOTH {
        let (mut project, vhost) = (Project::on_redis(APP), Vhost::new(rabbitmq()));
        project.broker = vhost.url();
        let worker = project.worker(program, &OPTIONS);
        // The broker lists a new connection after a delay, so one attempt may close only some.
        eventually(DEADLINE, "the loss of the connection", || {
            let is_lost = worker.log().contains("Connection to broker lost");
            if !is_lost {
                vhost.close_all_connections();
            }
            is_lost.then_some(())
        });
        wait_for_calls(&project, &format!("{STARTED}, Orders.stop"));
        eventually(DEADLINE, "a new start", || calls(&project).ends_with("Orders.start").then_some(()));
        project.python("import proj; proj.do('hello')");
        worker.signal(Signal::QUIT);
        worker.wait(DEADLINE);
        let calls = calls(&project);
        assert!(
            calls.ends_with("Reader.terminate, Liveness.terminate, Orders.shutdown"),
            "{program:?}: {calls}"
        );
        assert_eq!(calls.matches("Liveness.start").count(), 1, "{program:?}: {calls}");
    }
}

#[test]
fn steps_outlive_their_own_connection_in_any_pool() {
    for pool in ["prefork", "gevent", "eventlet"] {
        let project = Project::on_redis(APP);
        let worker = project.worker(Program::Celeriac, &[&OPTIONS[..], &["-P", pool]].concat());
        project.python(
            "from proj import *\n\
             starts = lambda count: until(lambda: Path('calls').read_text().count('Orders.start') == count)\n\
             send('disconnect'); starts(2); do('hello')",
        );
        let expected = format!("{STARTED}, Orders.stop, Orders.start");
        assert_eq!(calls(&project), expected, "{}", worker.log());
    }
}

#[test]
fn the_liveness_file_is_fresh_while_the_broker_is_down_and_goes_with_the_worker() {
    let mut project = Project::on_redis(APP);
    project.broker = format!("amqp://127.0.0.1:{}", free_port());
    let worker = start(&project, Program::Celeriac, &[]);
    let alive = project.dir.path().join("alive");
    eventually(DEADLINE, "the file", || fs::remove_file(&alive).ok());
    eventually(DEADLINE, "the file again", || alive.exists().then_some(()));
    worker.signal(Signal::TERM);
    assert!(worker.wait(DEADLINE).success() && !alive.exists(), "{}", worker.log());
}

#[test]
fn a_step_hears_of_a_worker_that_joins() {
    let project = Project::on_rabbitmq(APP);
    let _worker = project.worker(Program::Celeriac, &OPTIONS);
    project.python("import proj; proj.do('watch')");
    let _other = project.worker(Program::Celeriac, &["-n", "other@h", "-c", "1"]);
    wait_for_calls(&project, "joined other@h ['other@h']");
}

#[test]
fn a_step_that_fails_to_start_ends_the_worker_as_in_celery() {
    for program in BOTH {
        let project = with_step("worker", "def start(self, worker): raise KeyError('odd')");
        let worker = start(&project, program, &[]);
        assert_eq!(worker.wait(DEADLINE).code(), Some(1), "{}", worker.log());
        let log = worker.log();
        assert!(log.contains("Unrecoverable error: KeyError('odd')") && !log.contains(" ready."), "{log}");
    }
}

#[test]
fn what_cannot_work_is_refused_by_name_or_left_out() {
    for method in ["__init__", "start"] {
        let project = with_step("consumer", &format!("def {method}(self, c, **_): c.strategies.clear()"));
        let refusal = "unsupported feature: consumer bootstep proj.Odd: consumer.strategies";
        let worker = start(&project, Program::Celeriac, &[]);
        assert_eq!(worker.wait(DEADLINE).code(), Some(1), "{}", worker.log());
        assert!(worker.log().contains(refusal) && !worker.log().contains(" ready."), "{}", worker.log());
        let worker = start(&project, Program::Celeriac, &["--ignore-unsupported"]);
        worker.wait_for_line(" ready.", DEADLINE);
        assert!(calls(&project).ends_with(STARTED), "{}", worker.log());
    }
}

#[test]
fn consumer_steps_try_again_after_each_connection_error() {
    let body = "def start(self, c):
        if c.restart_count < 2: raise ConnectionResetError
        note('third attempt')";
    let project = with_step("consumer", body);
    let worker = start(&project, Program::Celeriac, &[]);
    wait_for_calls(&project, "third attempt");
    worker.wait_for_line("raise ConnectionResetError", DEADLINE);
}

#[test]
fn a_missing_file_is_no_connection_error() {
    let project = with_step("consumer", "def start(self, c): open('missing.conf')");
    let worker = start(&project, Program::Celeriac, &[]);
    assert_eq!(worker.wait(DEADLINE).code(), Some(1), "{}", worker.log());
    let log = worker.log();
    assert!(log.contains("Unrecoverable error: FileNotFoundError") && !log.contains(" ready."), "{log}");
    assert!(log.contains("open('missing.conf')"), "{log}");
}

#[test]
fn timers_and_gossip_handlers_of_a_plain_step_run() {
    let project = Project::on_rabbitmq(&format!("{APP}\nuse_only_a_plain_step()"));
    let _worker = project.worker(Program::Celeriac, &OPTIONS);
    wait_for_calls(&project, "timer");
    let _other = project.worker(Program::Celeriac, &["-n", "other@h", "-c", "1"]);
    wait_for_calls(&project, "joined other@h");
}

#[test]
fn added_queues_keep_their_arguments_and_bindings() {
    let project = Project::on_rabbitmq(APP);
    let _worker = project.worker(Program::Celeriac, &OPTIONS);
    assert_eq!(project.python("import proj; proj.use_added_queues()"), "blue ['news.*']");
}

#[test]
fn a_thread_that_a_step_starts_when_it_is_created_runs() {
    let body = "def create(self, w): import threading; threading.Thread(target=lambda: until(Path('go').exists) and Path('ran').touch()).start()";
    let project = with_step("worker", body);
    let _worker = project.worker(Program::Celeriac, &OPTIONS);
    project.python("from proj import *; Path('go').touch(); until(Path('ran').exists)");
}

mod ci {
    use super::*;

    #[test]
    fn steps_start_use_the_worker_and_stop_as_in_celery() {
        for program in BOTH {
            let project = Project::on_rabbitmq(APP);
            let worker = project.worker(program, &OPTIONS);
            assert_eq!(calls(&project), STARTED, "{program:?}");
            let seen = project.python("import proj; proj.use_the_consumer()");
            let expected = "blue reads 7 ['proj.colour [rate_limit=500/s]']\n[['proj.colour'], 1, 'extra']";
            assert_eq!(seen, expected, "{program:?}");
            project.python("import proj; proj.send('leave')");
            assert_eq!(worker.wait(DEADLINE).code(), Some(7), "{}", worker.log());
            let stopped = "Reader.close, Orders.stop, Reader.stop, Liveness.stop, Orders.shutdown";
            assert_eq!(calls(&project), format!("{STARTED}, {stopped}"), "{program:?}");
        }
    }
}
