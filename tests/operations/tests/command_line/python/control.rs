//! Remote control by the app's own client.

use celeriac_testkit::{Process, Python, Signal, Vhost, rabbitmq};

use crate::command_line::python::APP;
use crate::project::{DEADLINE, Program, Project, end};

/// Registers a serializer of the app's own. The variable `SERIALIZER` selects the one that the app uses.
const SERIALIZERS: &str = include_str!("../../scripts/python_control_serializers.py");

/// Pings, revokes, terminates and shuts down.
const CLIENT: &str = include_str!("../../scripts/python_control_client.py");

#[test]
fn requests_come_in_the_serializer_of_the_app() {
    let project = Project::without_servers(&format!("{APP}{SERIALIZERS}"));
    for serializer in ["pickle", "mine"] {
        let vhost = Vhost::new(rabbitmq());
        let variables = [
            ("BROKER", vhost.url()),
            ("BACKEND", format!("file://{}", project.dir.path().display())),
            ("SERIALIZER", serializer.to_owned()),
            ("C_FORCE_ROOT", "1".to_owned()),
        ];
        let args = ["-A", "proj", "worker", "-l", "info", "-n", "w1@box", "-c", "1"];
        let worker = Process::start(project.command(Program::Celeriac, &args).envs(variables.clone()));
        worker.wait_for_line(" ready.", DEADLINE);
        let mut client = Python::find().command();
        client.args(["-c", CLIENT]).current_dir(project.dir.path()).envs(variables);
        let told = client.output().unwrap();
        let shown = String::from_utf8_lossy(&told.stdout);
        assert_eq!(shown, "TaskRevokedError\n".repeat(2), "{serializer}: {told:?}{}", worker.log());
        assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{serializer}: {}", worker.log());
    }
}

/// Sends messages that no Celery client would send.
const FOREIGN: &str = include_str!("../../scripts/python_control_foreign.py");

#[test]
fn a_body_is_read_in_the_encoding_that_it_names() {
    let project = Project::without_servers(APP);
    let vhost = Vhost::new(rabbitmq());
    let variables =
        [("BROKER", vhost.url()), ("BACKEND", format!("file://{}", project.dir.path().display()))];
    let args = ["-A", "proj", "worker", "-l", "info", "-n", "w1@box", "-c", "1"];
    let worker = Process::start(project.command(Program::Celeriac, &args).envs(variables.clone()));
    worker.wait_for_line(" ready.", DEADLINE);
    let mut client = Python::find().command();
    client.args(["-c", FOREIGN]).current_dir(project.dir.path()).envs(variables);
    let told = client.env("PYTHONIOENCODING", "utf-8").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&told.stdout), "\u{a7}!\n".repeat(3), "{told:?}{}", worker.log());
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}
