//! Systems that deny system calls or writing. `sandbox/launch.py` restricts the worker's own processes.

use std::fs;
use std::path::Path;
use std::process::Command;

use celeriac_testkit::{Process, Python, Signal, eventually, redis, skip};

use crate::command_line::python::APP;
use crate::project::{DEADLINE, Ended, Program, Project, end};

const LAUNCH: &str = include_str!("sandbox/launch.py");
/// The exit code of `launch.py` on a system that does not allow its rules.
const NOT_ALLOWED: i32 = 77;
const WORKER: [&str; 6] = ["worker", "-l", "info", "-c", "1", "--without-mingle"];

const TASKS: &str = include_str!("../../scripts/python_sandbox_tasks.py");

const INTERRUPTS: &str = include_str!("../../scripts/python_sandbox_interrupts.py");

struct Sandbox {
    project: Project,
    rules: &'static str,
    url: String,
}

impl Sandbox {
    /// Reports the test as skipped if this system does not allow the rules.
    fn new(rules: &'static str) -> Option<Self> {
        let tried: Ended =
            Python::find().command().args(["-c", LAUNCH, rules, "true"]).output().unwrap().into();
        if tried.code == Some(NOT_ALLOWED) {
            skip(&format!("this system does not allow the sandbox {rules}: {}", tried.stderr.trim()));
            return None;
        }
        assert_eq!(tried.code, Some(0), "{tried:?}");
        Some(Sandbox {
            project: Project::without_servers(&format!("{APP}{TASKS}")),
            rules,
            url: redis().fresh_url(),
        })
    }

    fn python(&self, script: &str) -> Command {
        let mut command = Python::find().command();
        command.args(["-c", script]).current_dir(self.project.dir.path());
        command.envs([("BROKER", &self.url), ("BACKEND", &self.url)]);
        command
    }

    fn celeriac(&self, args: &[&str], more: &[&str]) -> Command {
        let inner = self.project.command(Program::Celeriac, &[&["-A", "proj"], args, more].concat());
        let mut command = self.python(LAUNCH);
        let python = command.get_program().to_owned();
        command.arg(self.rules).arg(inner.get_program()).arg("--python").arg(python).args(inner.get_args());
        command
    }

    fn client(&self, script: &str, worker: &Process) -> String {
        let ended: Ended = self.python(script).output().unwrap().into();
        assert_eq!(ended.code, Some(0), "{ended:?}{}", worker.log());
        ended.stdout
    }

    fn assert_fails(&self, args: &[&str], more: &[&str], message: &str) {
        let process = Process::start(&self.celeriac(args, more));
        let code = process.wait(DEADLINE).code();
        assert!(code == Some(1) && process.stderr().contains(message), "{code:?}: {}", process.log());
    }
}

fn interrupts_tasks_and_shuts_down(rules: &'static str) {
    let Some(sandbox) = Sandbox::new(rules) else { return };
    let worker = Process::start(&sandbox.celeriac(&WORKER, &[]));
    worker.wait_for_line(" ready.", DEADLINE);
    assert_eq!(
        sandbox.client(INTERRUPTS, &worker),
        "WorkerLostError\nTimeLimitExceeded\nTaskRevokedError\n4\n"
    );
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}

#[test]
fn a_worker_runs_on_a_kernel_without_pidfds() {
    interrupts_tasks_and_shuts_down("pidfd_open=ENOSYS,pidfd_send_signal=ENOSYS,close_range=ENOSYS");
}

#[test]
fn a_worker_runs_where_pidfds_cannot_be_signalled() {
    interrupts_tasks_and_shuts_down("pidfd_send_signal=EPERM");
}

/// Neither the end of the link nor `PR_SET_PDEATHSIG` helps here.
#[test]
fn the_death_of_the_main_process_is_noticed_without_pidfds() {
    let Some(sandbox) = Sandbox::new("pidfd_open=EPERM,pidfd_send_signal=EPERM,prctl=EPERM") else { return };
    let worker = Process::start(sandbox.celeriac(&WORKER, &[]).env("FORKS_IN_C", "1"));
    worker.wait_for_line(" ready.", DEADLINE);
    let child = sandbox.client("from proj import hanging; print(hanging()[1])", &worker);
    worker.signal(Signal::KILL);
    let stat = Path::new("/proc").join(child.trim()).join("stat");
    eventually(DEADLINE, "the messenger notices it and kills the child", || {
        let is_alive = fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
        (!is_alive && worker.log().contains("the main process has ended")).then_some(())
    });
}

#[test]
fn what_has_no_fallback_is_named() {
    for (rules, message) in [
        ("memfd_create=ENOSYS", "the system call memfd_create failed"),
        ("socketpair=EPERM", "Allow it in the sandbox's seccomp profile"),
        ("hide=/proc", "Mount /proc"),
    ] {
        let Some(sandbox) = Sandbox::new(rules) else { return };
        sandbox.assert_fails(&WORKER, &[], message);
    }
}

#[test]
fn a_user_without_rights_runs_tasks_on_a_read_only_file_system() {
    let Some(sandbox) = Sandbox::new("read-only") else { return };
    let worker = Process::start(sandbox.celeriac(&WORKER, &["-B", "-P", "spawn"]).env("OLD_PYTHON", "1"));
    assert!(worker.wait_for_line(" succeeded in ", DEADLINE).ends_with("s: 42"), "{}", worker.log());
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    assert!(!worker.log().contains("superuser"), "{}", worker.log());

    let advice = "Choose a path in a writable folder";
    sandbox.assert_fails(
        &WORKER,
        &["--pidfile", "w.pid"],
        &format!("w.pid: Read-only file system (os error 30). {advice}"),
    );
    sandbox.assert_fails(
        &WORKER,
        &["--statedb", "state"],
        "statedb state.celeriac: the file and its folder must be writable",
    );
    sandbox.assert_fails(&["monitor"], &["--port", "0"], "choose a path in a writable folder with --db");
}
