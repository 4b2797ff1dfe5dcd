//! A worker sends heartbeats and answers remote control while a write stalls or a large message is decoded.

use std::fs;
use std::time::Duration;

use celeriac_testkit::{Process, Signal, eventually};

use crate::project::{DEADLINE, Program, Project, end, output, stop};

const APP: &str = include_str!("apps/stalled.py");
const RABBITMQ_PATIENCE: Duration = Duration::from_secs(120);
const OPTIONS: [&str; 3] = ["-c2", "--without-mingle", "--heartbeat-interval=1"];

/// A worker whose output goes into the pipe `log`, and the process that reads it.
fn piped(project: &Project, program: Program, reader: &[&str]) -> (Process, Process) {
    output(project.any_command("mkfifo").arg("log"));
    let reader = Process::start(project.any_command(reader[0]).args(&reader[1..]));
    let app = if program == Program::Hello { &[][..] } else { &["-A", "proj"] };
    let (worker, mut shell) = (project.command(program, app), project.any_command("sh"));
    shell.args(["-c", r#"exec "$@" >log 2>&1"#, "sh"]).arg(worker.get_program()).args(worker.get_args());
    let worker = Process::start(shell.args(["worker", "-l", "info"]).args(OPTIONS));
    reader.wait_for_line(" ready.", DEADLINE);
    (worker, reader)
}

fn with_stalled_log(project: &Project, program: Program) -> (Process, Process) {
    let (worker, reader) = piped(project, program, &["cat", "log"]);
    reader.signal(Signal::STOP);
    project.send("fill('log'); noop.delay()");
    (worker, reader)
}

fn survives_a_stalled_log(project: &Project, program: Program) {
    let (worker, reader) = with_stalled_log(project, program);
    worker.signal(Signal::USR1);
    project.in_app("show_life()");
    reader.signal(Signal::CONT);
    for line in ["] received", "] succeeded", "Since the start"] {
        reader.wait_for_line(line, DEADLINE);
    }
    stop(&worker);
}

mod ci {
    use super::*;

    #[test]
    fn a_stalled_log_does_not_silence_a_python_app() {
        survives_a_stalled_log(&Project::on_rabbitmq(APP), Program::Celeriac);
    }

    #[test]
    fn a_worker_exits_although_its_log_has_stalled() {
        let project = Project::on_redis(APP);
        let (worker, _reader) = with_stalled_log(&project, Program::Hello);
        stop(&worker);
    }

    #[test]
    fn pickled_commands_do_not_wait_for_a_main_process_that_is_stuck_in_its_log() {
        let project = Project::on_redis(APP).with("OWN_LOGGING", "1").with("SERIALIZER", "pickle");
        let _processes = with_stalled_log(&project, Program::Celeriac);
        project.in_app("show_life()");
    }
}

#[test]
fn a_stalled_log_does_not_silence_a_rust_worker() {
    survives_a_stalled_log(&Project::on_redis(APP), Program::Hello);
}

#[test]
fn a_pool_that_is_stuck_in_its_log_leaves_its_tasks_to_others_until_that_ends() {
    leaves_its_tasks_to_others(&Project::on_redis(APP));
}

#[test]
fn a_pool_that_is_stuck_in_its_log_returns_its_tasks_to_rabbitmq() {
    leaves_its_tasks_to_others(&Project::on_rabbitmq(APP));
}

fn leaves_its_tasks_to_others(project: &Project) {
    let (worker, reader) = with_stalled_log(project, Program::Celeriac);
    project.in_app(
        "for number in range(8): noop.apply_async(task_id=str(number))\n\
         while not any((app.control.inspect().query_task('7') or {}).values()): pass",
    );
    let other = project.worker(Program::Celeriac, &["-c1", "-n", "other"]);
    other.wait_for_line("[7] succeeded", RABBITMQ_PATIENCE + DEADLINE);
    stop(&other);
    reader.signal(Signal::CONT);
    project.in_app("noop.delay().get(100)");
    stop(&worker);
    reader.wait(DEADLINE);
    assert_eq!((reader.stdout() + &other.log()).matches("] succeeded").count(), 10);
}

#[test]
fn dropped_lines_are_counted() {
    let project = Project::on_redis(APP);
    let (worker, reader) = with_stalled_log(&project, Program::Hello);
    project.in_app("for _ in range(100): noop.apply_async(shadow='x' * 100_000).get(60)");
    reader.signal(Signal::CONT);
    let line = reader.wait_for_line("ERROR/MainProcess] The log has stalled: ", DEADLINE);
    stop(&worker);
    reader.wait(DEADLINE);
    let dropped: usize = line.rsplit(' ').nth(3).unwrap().parse().unwrap();
    assert_eq!(reader.stdout().matches("] Task ").count() + dropped, 2 * 101);
}

#[test]
fn a_slow_reader_gets_every_line_in_order_across_a_restart_and_an_exit() {
    let read = "import os, time\nlog = os.open('log', os.O_RDONLY)\n\
                while os.write(1, os.read(log, 8192)): time.sleep(0.01)";
    let project = Project::on_redis(APP);
    let (worker, reader) = piped(&project, Program::Hello, &["python", "-c", read]);
    let send = |range: &str| {
        let call = "noop.apply_async(shadow='x' * 20_000, task_id=str(number))";
        project.in_app(&format!("for result in [{call} for number in range({range})]: result.get()"));
    };
    send("300");
    worker.signal(Signal::HUP);
    reader.wait_for_line("Restarting worker", DEADLINE);
    send("300, 350");
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0));
    reader.wait(DEADLINE);
    let log = reader.stdout();
    let received =
        log.lines().filter_map(|line| line.strip_suffix("] received")?.rsplit('[').next()?.parse().ok());
    assert_eq!(received.collect::<Vec<u32>>(), Vec::from_iter(0..350));
    assert_eq!(log.matches("] succeeded").count(), 350);
    assert!(log.contains("Warm shutdown"));
}

#[test]
fn a_stalled_disk_silences_no_worker_and_later_gets_the_acknowledgements() {
    for (program, state) in [(Program::Celeriac, "disk.state.celeriac"), (Program::Hello, "disk.state")] {
        let project = Project::on_rabbitmq(APP);
        project.dir.write("disk.c", include_str!("stalled_writes/disk.c"));
        output(project.any_command("cc").args(["-shared", "-fPIC", "-o", "disk.so", "disk.c"]));
        let project = project.with("LD_PRELOAD", "./disk.so");
        let files = ["--statedb=disk.state", "--liveness-file=disk.live"];
        let worker = project.worker(program, &[&OPTIONS[..], &files].concat());
        let stall = project.dir.write("stall", "");
        project.in_app("noop.delay().get(30); noop.delay(); show_life()");
        let journal = project.dir.path().join(format!("{state}.acknowledged"));
        let lines = || fs::read_to_string(&journal).unwrap().lines().count();
        assert_eq!(lines(), 0);
        fs::remove_file(stall).unwrap();
        eventually(DEADLINE, "both acknowledgements", || (lines() == 2).then_some(()));
        stop(&worker);
    }
}

#[test]
fn pings_are_answered_while_a_large_body_is_decompressed() {
    for (program, protocol) in [(Program::Celeriac, 2), (Program::Hello, 1)] {
        let project = Project::on_redis(APP);
        let _worker = project.worker(program, &OPTIONS);
        let share: f64 = project.in_app(&format!("print(share_of_silence({protocol}))")).parse().unwrap();
        assert!(share < 0.3, "{program:?} was silent for {share} of the time");
    }
}

#[test]
fn pickled_commands_do_not_wait_for_the_apps_own_decompression() {
    let project = Project::on_redis(APP).with("SERIALIZER", "pickle");
    let worker = project.worker(Program::Celeriac, &OPTIONS);
    project.send("noop.apply_async(compression='held')");
    project.wait_for_notes("decompressing", 1);
    project.in_app("show_life()");
    project.release("decompress");
    worker.wait_for_line("] succeeded", DEADLINE);
}
