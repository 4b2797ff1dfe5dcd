//! Health checks: the HTTP endpoint, the liveness file and `probe`.

mod bad_input;
mod broker;
mod full;
mod memory;
pub mod monitored;
mod results;

use std::fs;
use std::process::Command;

use celeriac_testkit::{Process, Redis, Signal, eventually, free_port};

use self::monitored::{APP, LANGUAGES, Language, Monitored, call, celeriac, worker_command};
use crate::main_process::messenger;
use crate::project::{DEADLINE, Program, Project};

const WITH_FILE: [&str; 4] = ["--liveness-file", "%n.live", "--liveness-timeout", "3"];
const FILE: &str = "w1.live";

/// The checks that pass, by `probe` with these options.
fn passing(project: &Project, options: [&str; 2]) -> String {
    let passes = |check: &&str| {
        let (code, output) =
            celeriac(project, &["-A", "no_such_app", "probe", check, "-t", "100", options[0], options[1]]);
        assert_eq!(code, i32::from(output != "ok"), "{output}");
        code == 0
    };
    ["startup", "live", "ready"].into_iter().filter(passes).collect::<Vec<_>>().join(" ")
}

/// Asserts which checks pass by HTTP, and waits until the file agrees.
fn assert_passing(project: &Project, worker: &Monitored, checks: &str) {
    assert_eq!(passing(project, ["--http", &worker.address]), checks, "{}", worker.process.log());
    eventually(DEADLINE, checks, || {
        wait_for_write(project);
        (passing(project, ["--liveness-file", FILE]) == checks).then_some(())
    });
}

fn wait_for_write(project: &Project) {
    let modified = || fs::metadata(project.dir.path().join(FILE)).and_then(|file| file.modified()).ok();
    let before = modified();
    eventually(DEADLINE, "a write of the liveness file", || modified().filter(|now| Some(*now) != before));
}

fn wait_for_file(project: &Project, name: &str, exists: bool) {
    eventually(DEADLINE, name, || (project.dir.path().join(name).exists() == exists).then_some(()));
}

/// The main process and its child.
fn pids(project: &Project) -> [String; 2] {
    let pids = fs::read_to_string(project.dir.path().join("pids")).unwrap();
    <[&str; 2]>::from(pids.split_once(' ').unwrap()).map(str::to_owned)
}

fn kill(signal: &str, pid: &str) {
    assert!(Command::new("kill").args([signal, pid]).status().unwrap().success());
}

#[test]
fn a_worker_is_live_while_it_starts_and_keeps_its_port_over_a_restart() {
    let project = Project::on_rabbitmq(APP);
    let holds = ["hold-import", "hold-init"].map(|name| (name, project.dir.write(name, "")));
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let process =
        Process::start(worker_command(&project, Language::Python, &WITH_FILE).env("CELERIAC_HTTP", &address));
    let worker = Monitored { process, address };
    for (name, path) in holds {
        wait_for_file(&project, &format!("{name}.reached"), true);
        assert_eq!(passing(&project, ["--http", &worker.address]), "live", "{name}");
        worker.wait_for_sample("celeriac_worker_ready 0");
        fs::remove_file(path).unwrap();
    }
    worker.wait_for("/readyz", 200, "ok");

    let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
    let listener =
        sockets.lines().find(|line| line.contains(&format!(":{port:04X} 00000000:0000 0A"))).unwrap();
    let listener = format!("socket:[{}]", listener.split_whitespace().nth(9).unwrap());
    let holds_port = |pid: &String| {
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == &*listener))
    };
    assert!(holds_port(&messenger(&project)) && !pids(&project).iter().any(holds_port));

    worker.process.signal(Signal::HUP);
    worker.process.wait_for_line("Restarting worker", DEADLINE);
    worker.wait_for("/readyz", 200, "ok");
    assert_passing(&project, &worker, "startup live ready");
    let mut probe = project.command(Program::Celeriac, &["probe", "ready", "-t", "100"]);
    let output = probe.env("CELERIAC_HTTP", &worker.address).output().unwrap();
    assert_eq!((&*output.stdout, &*output.stderr), (&b"ok\n"[..], &b""[..]));
}

#[test]
fn a_long_task_and_a_shutdown_do_not_fail_liveness() {
    for language in LANGUAGES {
        let project = Project::on_rabbitmq(APP);
        let worker =
            Monitored::start(&project, language, &[&WITH_FILE[..], &["--prefetch-multiplier", "4"]].concat());
        let id = call(&project, &["tasks.block", "-a", "[600]"]);
        worker.wait_for_sample("celeriac_tasks_running 1");
        // A task with the same id must not hide the one that runs.
        project.python(&format!("from proj import app\napp.send_task('tasks.noop', task_id='{id}')"));
        worker.wait_for_sample("celeriac_tasks_prefetched 1");
        if language == Language::Python {
            // The writes are a second apart, so these outlast the timeout.
            (0..6).for_each(|_| wait_for_write(&project));
        }
        assert_passing(&project, &worker, "startup live ready");
        worker.process.signal(Signal::TERM);
        worker.wait_for("/readyz", 503, "shutting down");
        assert_passing(&project, &worker, "startup live");
        worker.process.signal(Signal::QUIT);
        assert!(worker.process.wait(DEADLINE).success());
        assert_eq!(passing(&project, ["--liveness-file", FILE]), "");
    }
}

#[test]
fn a_worker_without_its_broker_or_without_queues_is_live_but_not_ready() {
    for language in LANGUAGES {
        let (redis, mut project) = (Redis::start(), Project::on_redis(APP));
        project.broker = redis.url(0);
        let worker = Monitored::start(&project, language, &WITH_FILE);
        worker.wait_for_sample("celeriac_broker_reconnects_total 0");
        redis.kill();
        worker.wait_for("/readyz", 503, "connecting");
        assert_passing(&project, &worker, "startup live");
        assert!(!worker.wait_for_sample("celeriac_worker_ready 0").contains("celeriac_queue_messages{"));
        redis.restart();
        worker.wait_for("/readyz", 200, "ok");
        let metrics = worker.wait_for_sample("celeriac_queue_messages{queue=\"celery\"} 0");
        assert!(!metrics.contains("celeriac_broker_reconnects_total 0"));
        celeriac(&project, &["control", "cancel_consumer", "celery", "-d", "w1@box"]);
        worker.wait_for("/readyz", 503, "no queue is consumed");
    }
}

#[test]
fn processes_that_do_not_respond_fail_liveness_until_they_recover() {
    let project = Project::on_rabbitmq(APP);
    let worker =
        Monitored::start(&project, Language::Python, &["--liveness-file", FILE, "--liveness-timeout", "0.5"]);
    let [main, child] = pids(&project);
    for (pid, reason) in [(&main, "does not respond"), (&child, "is stopped")] {
        kill("-STOP", pid);
        worker.wait_for("/livez", 503, reason);
        worker.wait_for("/readyz", 503, reason);
        wait_for_file(&project, FILE, false);
        kill("-CONT", pid);
        wait_for_file(&project, FILE, true);
    }
    let hold = project.dir.write("hold-child", "");
    eventually(DEADLINE, "a child that hangs", || {
        kill("-WINCH", &child);
        project.dir.path().join("hold-child.reached").exists().then_some(())
    });
    call(&project, &["tasks.noop"]);
    worker.wait_for("/livez", 503, "no child process starts them");
    fs::remove_file(hold).unwrap();
    worker.wait_for("/livez", 200, "ok");
}

#[test]
fn a_blocked_loop_of_coroutines_fails_liveness_until_it_moves() {
    let (redis, mut project) = (Redis::start(), Project::on_redis(include_str!("apps/blocked_loop.py")));
    project.broker = redis.url(0);
    let worker =
        Monitored::start(&project, Language::Python, &["-P", "asyncio", "--liveness-timeout", "0.5"]);
    let hold = project.dir.write("hold", "");
    let reason = format!("task blocks[{}] blocks the event loop", call(&project, &["blocks"]));
    worker.wait_for("/livez", 503, &reason);
    worker.process.wait_for_line(&format!("held up for 10 s: {reason}"), DEADLINE);
    worker.process.wait_for_line(" in hold: ", DEADLINE);
    redis.kill();
    worker.wait_for("/livez", 200, "ok");
    redis.restart();
    worker.wait_for("/livez", 503, &reason);
    fs::remove_file(hold).unwrap();
    worker.wait_for("/livez", 200, "ok");
    worker.process.wait_for_line("The event loop runs again", DEADLINE);

    call(&project, &["holds_gil"]);
    worker.wait_for("/livez", 503, "respond");
    fs::write(project.dir.path().join("pipe"), "").unwrap();
    worker.wait_for("/livez", 200, "ok");
}

mod ci {
    use super::*;

    #[test]
    fn an_event_loop_that_does_not_run_fails_the_probe() {
        let project = Project::on_redis(APP);
        let worker = Monitored::start(&project, Language::Rust, &WITH_FILE);
        worker.process.signal(Signal::STOP);
        for (options, reason) in [
            (["--http", &worker.address, "--timeout", "0.2"], "no answer within 0.2 s"),
            (["--liveness-file", FILE, "--max-age", "1.5"], "last written"),
        ] {
            eventually(DEADLINE, reason, || {
                let (code, output) = celeriac(&project, &[&["probe", "live"][..], &options].concat());
                (code == 1 && output.contains(reason)).then_some(())
            });
        }
    }
}
