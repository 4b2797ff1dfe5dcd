//! `check` and the worker accept the same values.

use std::net::TcpListener;

use celeriac_testkit::Process;

use crate::project::{DEADLINE, Program, Project, stop};

const APP: &str = "
from celery import Celery
app = Celery('proj')
@app.task
async def wait(): pass
";

/// The exit code and all output of a command with these variables.
fn run(project: &Project, line: &str, variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let process = Process::start(project.line(Program::Celeriac, line).envs(variables.iter().copied()));
    (process.wait(DEADLINE).code(), process.log())
}

/// Each row has a variable, its value, and a text that both commands show.
fn assert_both_refuse(rows: &[(&str, &str, &str)]) {
    let project = Project::on_redis(APP);
    std::os::unix::fs::symlink("proj.py", project.dir.path().join("link")).unwrap();
    for (name, value, text) in rows {
        for line in ["check", "worker -c 1"] {
            let (code, shown) = run(&project, line, &[(name, value)]);
            assert!(
                matches!(code, Some(1 | 2)) && shown.contains(text),
                "{name}={value} {line}: {code:?} {shown}"
            );
        }
    }
}

#[test]
fn check_refuses_the_files_and_settings_that_the_worker_refuses() {
    assert_both_refuse(&[
        ("CELERIAC_LIVENESS_FILE", "link", "link"),
        ("CELERIAC_LIVENESS_FILE", "proj.py/live", "proj.py/live"),
        ("CELERIAC_LIVENESS_FILE", "%z.live", "%z"),
        ("CELERY_WORKER_LOGFILE", "proj.py/log", "proj.py/log"),
        ("CELERY_WORKER_PIDFILE", "proj.py/pid", "proj.py/pid"),
        ("CELERIAC_LIVE_STACKS", "perhaps", "celeriac_live_stacks"),
        ("CELERIAC_DJANGO_CONNECTIONS", "many", "celeriac_django_connections"),
        ("CELERIAC_IGNORE_UNSUPPORTED", "perhaps", "CELERIAC_IGNORE_UNSUPPORTED"),
    ]);
}

#[test]
fn check_leaves_the_port_and_the_file_to_a_running_worker() {
    let (project, taken) = (Project::on_redis(APP), TcpListener::bind("127.0.0.1:0").unwrap());
    project.dir.write("live", "ready\n");
    let line = format!("check --http {} --liveness-file live", taken.local_addr().unwrap());
    let (code, shown) = run(&project, &line, &[]);
    assert!(code == Some(0) && shown.contains("is in use"), "{shown}");
    assert_eq!(std::fs::read_to_string(project.dir.path().join("live")).unwrap(), "ready\n");
}

#[test]
fn check_refuses_the_probes_and_flags_that_the_worker_refuses() {
    assert_both_refuse(&[
        ("CELERIAC_HTTP", ":9808", "CELERIAC_HTTP"),
        ("CELERIAC_LIVENESS_TIMEOUT", "1m", "CELERIAC_LIVENESS_TIMEOUT"),
        ("CELERIAC_LIVENESS_FILE", "missing/live", "missing/live"),
        ("CELERIAC_KEEP_FAILED", "perhaps", "celeriac_keep_failed"),
    ]);
}

#[test]
fn the_values_of_an_environment_file_are_accepted() {
    let project = Project::on_redis(APP)
        .with("CELERIAC_HTTP", "127.0.0.1:0\r")
        .with("CELERIAC_LIVENESS_FILE", "\"live\"\r")
        .with("CELERIAC_LIVENESS_TIMEOUT", "'90'")
        .with("CELERIAC_GOSSIP", "classic ")
        .with("CELERIAC_KEEP_FAILED", "\"false\"")
        .with("CELERIAC_SKIP_REPEATS", "true\r")
        .with("CELERIAC_LIMITS_URL", "\r")
        .with("CELERIAC_MAX_DELIVERIES", "\"3\"");
    let (code, shown) = run(&project, "check", &[]);
    assert_eq!(code, Some(0), "{shown}");
    for program in [Program::Celeriac, Program::Hello] {
        let worker = project.worker(program, &["-c", "1"]);
        assert!(project.dir.path().join("live").exists());
        stop(&worker);
    }
}
