//! Child processes that take long to start.

use celeriac_testkit::{Process, Python, Signal, Vhost, rabbitmq};

use crate::command_line::python::APP;
use crate::project::{DEADLINE, Program, Project, end};

/// An app whose second process never starts.
const SLOW: &str = include_str!("../../scripts/python_processes_slow.py");

#[test]
fn a_process_that_does_not_come_up_is_replaced() {
    let project = Project::without_servers(&format!("{APP}{SLOW}"));
    let vhost = Vhost::new(rabbitmq());
    let variables = [("BROKER", vhost.url()), ("BACKEND", "rpc://".to_owned())];
    let mut command = project.command(Program::Celeriac, &["-A", "proj", "worker", "-c", "1"]);
    let worker = Process::start(command.envs(variables.clone()));
    let mut client = Python::find().command();
    client.args(["-c", "from proj import add\nprint([add.delay(1, 1).get(timeout=60) for _ in range(3)])"]);
    let told = client.current_dir(project.dir.path()).envs(variables).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&told.stdout), "[2, 2, 2]\n", "{told:?}{}", worker.log());
    worker.wait_for_line("Timed out waiting for UP message from <ForkPoolWorker-2>", DEADLINE);
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}
