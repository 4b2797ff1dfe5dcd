//! A worker that is process 1 of a container.

use std::process::Command;

use celeriac_testkit::{Process, Python, Vhost, eventually, rabbitmq};

use crate::command_line::python::APP;
use crate::command_line::python::signals::descendants;
use crate::project::{DEADLINE, Program, Project};

/// A task that leaves an orphaned process, and needs the exit code of its own child.
const ORPHANS: &str = "
import subprocess

@app.task
def leave():
    return subprocess.run(['sh', '-c', '(sleep 0.01 &) ; exit 3']).returncode
";

const UNSHARE: [&str; 4] = ["--pid", "--fork", "--kill-child", "--mount-proc"];

#[test]
fn orphans_are_reaped_and_signals_passed_on() {
    let is_allowed = Command::new("unshare").args(UNSHARE).arg("true").status().is_ok_and(|it| it.success());
    if !is_allowed {
        return celeriac_testkit::skip("needs the right to create process namespaces");
    }
    let project = Project::without_servers(&format!("{APP}{ORPHANS}"));
    let vhost = Vhost::new(rabbitmq());
    let variables = [("BROKER", vhost.url()), ("BACKEND", "rpc://".to_owned())];
    let worker = project
        .command(Program::Celeriac, &["-A", "proj", "worker", "-l", "info", "-c", "1", "-n", "w1@box"]);
    let mut command = project.any_command("unshare");
    command.args(UNSHARE).arg(worker.get_program()).args(worker.get_args());
    let worker = Process::start(command.envs(variables.clone()));
    worker.wait_for_line(" ready.", DEADLINE);
    let mut client = Python::find().command();
    client.args(["-c", "from proj import leave\nprint({leave.delay().get(timeout=60) for _ in range(5)})"]);
    let told = client.current_dir(project.dir.path()).envs(variables).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&told.stdout), "{3}\n", "{told:?}{}", worker.log());
    eventually(DEADLINE, "the end of all orphans", || {
        let state = |pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let sleeps = descendants(worker.id()).into_iter().any(|pid| state(pid).contains("(sleep)"));
        (!sleeps).then_some(())
    });
    let first = descendants(worker.id())[0];
    let kill = Command::new("kill").args(["-TERM", &first.to_string()]).status().unwrap();
    assert!(kill.success());
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
}
