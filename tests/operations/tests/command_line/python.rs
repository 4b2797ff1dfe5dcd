//! `celeriac -A APP ...`: Python apps.

mod control;
mod daemon;
mod external;
mod init;
mod log;
mod prefetch;
mod processes;
mod queues;
mod redis;
mod same_id;
mod sandbox;
mod signals;
mod unfit;

use std::process::Command;

use celeriac_testkit::{Process, Python, Signal, Vhost, rabbitmq, redis};

use crate::project::{DEADLINE, Ended, Program, Project, end};

pub const APP: &str = "
import os
from celery import Celery
app = Celery('proj', broker=os.environ.get('BROKER', 'memory://'), backend=os.environ.get('BACKEND') or None)

@app.task
def add(x, y):
    return x + y
";

#[test]
fn an_app_that_is_not_there_ends_as_celery_does() {
    let project = Project::without_servers("raise RuntimeError('broken at import')");
    for (app, told) in
        [("missing", "The module missing was not found."), ("proj", "RuntimeError: broken at import")]
    {
        let ended = project.run(Program::Celeriac, &["-A", app, "worker"]);
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains(told), "{ended:?}");
        assert!(!ended.stderr.contains("celeriac:"), "Python has said it: {ended:?}");
    }
    assert!(
        project
            .run(Program::Celeriac, &["-A", "proj", "worker"])
            .stderr
            .contains("Traceback (most recent call last)")
    );
}

#[test]
fn a_command_line_that_makes_no_sense_is_told() {
    let project = Project::without_servers(APP);
    for (args, code, told) in [
        (&["-A", "proj", "worker", "-c", "x"][..], 2, "'x' is not a valid integer."),
        (&["-A", "proj", "worker", "--pool-size", "3", "-Q"], 2, "'-Q' / '--queues' requires an argument."),
        (&["-A", "proj", "worker", "--nonsense"], 2, "No such option"),
        (
            &["-A", "proj", "worker", "-P", "nopool"],
            2,
            "'nopool' is not one of 'prefork', 'eventlet', 'gevent',",
        ),
        (&["-A", "proj", "worker", "worker.nonsense=1"], 2, "Unable to parse extra configuration"),
        (&["-A", "proj", "worker", "--heartbeat-interval", "86401"], 2, "at most one day"),
        (&["-A", "proj", "worker", "--uid", "no such user"], 1, "User does not exist: no such user"),
        (&["-A", "proj", "worker", "--umask", "9x"], 2, "--umask: expected a file mode"),
        (&["-A", "proj", "--python", "/no/python", "worker"], 1, "/no/python is not an executable file"),
        (&["-A", "proj", "worker", "--workdir", "/no/where"], 1, "/no/where"),
        (&["-A", "proj", "-b", "filesystem://", "worker", "-q"], 1, ""),
    ] {
        let ended = project.run(Program::Celeriac, args);
        assert_eq!(ended.code, Some(code), "{args:?}: {ended:?}");
        assert!(ended.stderr.contains(told), "{args:?}: {ended:?}");
    }
}

#[test]
fn a_python_without_celery_is_told_by_its_path() {
    let project = Project::without_servers(APP);
    let bare = project.dir.path().join("bare");
    let python = Python::find().command().get_program().to_str().unwrap().to_owned();
    std::fs::write(&bare, format!("#!/bin/sh\nexec {python} -S \"$@\"\n")).unwrap();
    std::fs::set_permissions(&bare, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    for command in ["worker", "report"] {
        let ended =
            project.run(Program::Celeriac, &["--python", bare.to_str().unwrap(), "-A", "proj", command]);
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.stderr.contains(" has no Celery (No module named "), "{ended:?}");
        assert!(ended.stderr.contains("--python PATH") && !ended.stderr.contains("Traceback"), "{ended:?}");
    }
}

#[test]
fn an_active_environment_without_celery_gives_way_to_the_path() {
    let project = Project::without_servers(APP);
    Python::find().run(
        "import sys, venv; venv.create(sys.argv[1], symlinks=True)",
        &[project.dir.path().to_str().unwrap()],
        &[],
    );
    let python = std::path::PathBuf::from(Python::find().command().get_program());
    let mut command = Command::new(celeriac_testkit::cargo_bin("celeriac"));
    command.args(["-A", "proj", "report"]).current_dir(project.dir.path());
    command.env("VIRTUAL_ENV", project.dir.path()).env("PATH", python.parent().unwrap());
    let ended: Ended = command.output().unwrap().into();
    assert!(ended.code == Some(0) && ended.stdout.contains("transport:memory"), "{ended:?}");
}

#[test]
fn a_celery_that_is_too_old_is_named() {
    let project = Project::without_servers(APP);
    let script = "import celery\ncelery.VERSION, celery.__version__ = (5, 2, 7), '5.2.7'";
    project.dir.write("sitecustomize.py", script);
    for command in ["worker", "beat"] {
        let mut command = project.command(Program::Celeriac, &["-A", "missing", command]);
        let ended: Ended = command.env("PYTHONPATH", project.dir.path()).output().unwrap().into();
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.stderr.starts_with("Error: celeriac supports Celery 5.3.6 or newer"), "{ended:?}");
    }
}

#[test]
fn modules_in_the_current_folder_are_the_app_s_and_do_not_hide_celery_s() {
    let project = Project::without_servers(&format!("{APP}\nimport wave\nassert wave.IS_OWN"));
    for name in ["celery.py", "wave.py", "email.py"] {
        project.dir.write(name, "IS_OWN = True");
    }
    let ended = project.run(Program::Celeriac, &["-A", "proj", "report"]);
    assert!(ended.code == Some(0) && ended.stdout.contains("transport:memory"), "{ended:?}");
}

#[test]
fn a_broker_that_cannot_be_used_ends_the_worker_with_that_alone() {
    let project =
        Project::without_servers(&format!("{APP}\napp.conf.broker_connection_retry_on_startup = False\n"));
    let ended = project.run(Program::Celeriac, &["-A", "proj", "-b", "redis://localhost:1", "worker"]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("cannot connect to redis://localhost:1"), "{ended:?}");
    assert!(!ended.stderr.contains("SIGKILL"), "its own children are no news: {ended:?}");
}

#[test]
fn what_does_not_run_here_is_named() {
    let step = "
from celery.worker.consumer import Tasks
class Mine(Tasks):
    pass
app.steps['consumer'].add(Mine)
";
    let ended =
        Project::without_servers(&format!("{APP}{step}")).run(Program::Celeriac, &["-A", "proj", "worker"]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("celeriac: unsupported feature: consumer bootstep"), "{ended:?}");
    assert!(ended.stderr.contains("--ignore-unsupported"), "{ended:?}");
    let ended =
        Project::without_servers(APP).run(Program::Celeriac, &["-A", "proj", "worker", "-P", "custom"]);
    assert!(ended.code != Some(0) && ended.stderr.contains("custom"), "{ended:?}");
}

#[test]
fn a_live_pidfile_is_left_alone() {
    let project = Project::without_servers(APP);
    project.dir.write("w1.pid", "1\n");
    let ended =
        project.run(Program::Celeriac, &["-A", "proj", "worker", "-n", "w1@box", "--pidfile", "%n.pid"]);
    assert!(ended.code == Some(73) && ended.stderr.contains("(pid: 1)"), "{ended:?}");
}

#[test]
fn other_commands_are_celery_s() {
    let project = Project::without_servers(APP);
    let ended = project.run(Program::Celeriac, &["-A", "proj", "report"]);
    assert!(ended.code == Some(0) && ended.stdout.contains("software -> celery:5."), "{ended:?}");
    assert_eq!(ended.stderr, "");
    assert!(
        project
            .run(Program::Celeriac, &["-A", "proj", "shell", "--help"])
            .stdout
            .starts_with("Usage: celery shell ")
    );
    let ended = project.run(Program::Celeriac, &["-A", "proj", "purge", "-f"]);
    assert!(ended.code == Some(0) && ended.stdout.contains("No messages purged"), "{ended:?}");
    assert_eq!(project.run(Program::Celeriac, &["-A", "proj", "nonsense"]).code, Some(2));
    let graph = project.run(Program::Celeriac, &["-A", "proj", "graph", "workers", "nodes:w"]);
    assert!(graph.code == Some(0) && graph.stdout.contains("\"w\" [shape="), "{graph:?}");
    for (words, told) in
        [(&["-A", "proj"][..], "celeriac -A APP COMMAND"), (&["-A", "proj", "--version"], "celeriac 0.")]
    {
        let none = project.run(Program::Celeriac, words);
        assert!(none.code == Some(0) && none.stdout.contains(told), "{none:?}");
    }
    let help = project.run(Program::Celeriac, &["worker", "--help"]);
    assert!(help.code == Some(0) && help.stdout.contains("-Q, --queues"), "{help:?}");
}

#[test]
fn call_and_purge_use_the_routes_of_the_app_when_the_environment_names_the_broker() {
    let routes = "app.conf.task_routes = {'proj.add': 'sums'}\napp.conf.task_queues = {'sums': {}}\n";
    let (project, broker) = (Project::without_servers(&format!("{APP}{routes}")), redis().fresh_url());
    let run = |args| {
        Ended::from(
            project.command(Program::Celeriac, args).env("CELERY_BROKER_URL", &broker).output().unwrap(),
        )
    };
    assert_eq!(run(&["-A", "proj", "call", "proj.add"]).code, Some(0));
    let database = broker.rsplit('/').next().unwrap();
    assert_eq!(redis().cli(&["-n", database, "LLEN", "sums"]).trim(), "1");
    let purged = run(&["-A", "proj", "purge", "-f"]);
    assert!(purged.stdout.contains("Purged 1 message"), "{purged:?}");
}

#[test]
fn own_settings_come_from_the_environment_and_from_upper_case_names() {
    let project = Project::without_servers(&format!(
        "{APP}app.conf.update(CELERIAC_MAX_DELIVERIES=7, celeriac_keep_failed=True)\n"
    ));
    let broker = redis().fresh_url();
    let mut command = project
        .command(Program::Celeriac, &["-A", "proj", "-b", &broker, "worker", "-n", "own@box", "-l", "info"]);
    let worker = Process::start(command.env("CELERIAC_KEEP_FAILED", "false"));
    worker.wait_for_line(" ready.", DEADLINE);
    let mut inspect = Command::new(celeriac_testkit::cargo_bin("celeriac"));
    inspect.args(["-b", &broker, "inspect", "conf", "--json", "--timeout", "60", "-d", "own@box"]);
    let shown: serde_json::Value = serde_json::from_slice(&inspect.output().unwrap().stdout).unwrap();
    assert_eq!(shown["own@box"]["celeriac_keep_failed"], false, "{shown}");
    assert_eq!(shown["own@box"]["celeriac_max_deliveries"], 7, "{shown}");
}

/// Calls a task and pings the worker with a plain Celery client, and prints the replies.
const CLIENT: &str = "
from proj import app, add
print(add.delay(2, 2).get(timeout=60), app.control.ping(timeout=60, limit=1))
";

fn runs(broker: &str, backend: &str) {
    let project = Project::without_servers(APP);
    let variables = [("BROKER", broker), ("BACKEND", backend)];
    let mut command = project
        .command(Program::Celeriac, &["-A", "proj", "worker", "-l", "info", "-n", "w1@box", "-c", "2"]);
    let worker = Process::start(command.args(["--pidfile", "%n.pid"]).envs(variables));
    worker.wait_for_line(" ready.", DEADLINE);
    assert!(worker.stdout().contains(".> app:         proj"), "{}", worker.log());
    let pid = std::fs::read_to_string(project.dir.path().join("w1.pid")).unwrap();
    assert_eq!(pid.trim().parse(), Ok(worker.id()));

    let mut client = Python::find().command();
    let out = client.args(["-c", CLIENT]).current_dir(project.dir.path()).envs(variables).output().unwrap();
    let told = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(told.starts_with("4 [{'w1@box': {'ok': 'pong'}}]"), "{told}{out:?}{}", worker.log());
    let line = worker.wait_for_line(" succeeded in ", DEADLINE);
    assert!(line.contains("Task proj.add[") && line.ends_with("s: 4"), "{line}");

    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    assert!(!project.dir.path().join("w1.pid").exists());
}

#[test]
fn a_python_app_runs_with_redis_for_results() {
    runs(&Vhost::new(rabbitmq()).url(), &redis().fresh_url());
}

#[test]
fn the_command_of_the_article_works_as_printed() {
    let project = Project::without_servers(APP);
    project.dir.write("python_celery.py", "from proj import add, app\n");
    let line = "-A python_celery worker --concurrency=1 -n worker1@localhost --loglevel=debug";
    let mut command = project.command(Program::Celeriac, &line.split(' ').collect::<Vec<_>>());
    let vhost = Vhost::new(rabbitmq());
    let worker = Process::start(command.env("BROKER", vhost.url()));
    for told in ["| Consumer: Starting Mingle", "mingle: all alone", "worker1@localhost ready."] {
        worker.wait_for_line(told, DEADLINE);
    }
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}

mod ci {
    use super::*;

    #[test]
    fn help_shows_the_commands_that_others_run() {
        let run = |args: &[&str]| -> Ended {
            Command::new(celeriac_testkit::cargo_bin("celeriac")).args(args).output().unwrap().into()
        };
        let help = run(&["--help"]).stdout;
        let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let names: Vec<_> = commands.map_while(|line| line.split_whitespace().next()).collect();
        let expected = "worker check beat run multi schedule monitor failed limits show export-config postgres status inspect control events \
                        list call result purge probe graph demo redis help";
        assert_eq!(names.join(" "), expected, "{help}");
        assert_eq!(run(&["help", "worker"]).stdout, run(&["worker", "--help"]).stdout);
        let ended = run(&["wroker"]);
        assert!(ended.code == Some(2) && ended.stderr.contains("'worker'"), "{ended:?}");
    }

    #[test]
    fn a_python_app_runs_with_rpc_for_results() {
        runs(&Vhost::new(rabbitmq()).url(), "rpc://");
    }
}
