//! `celeriac multi`, beside `celery multi`.

use std::fs;
use std::process::Command;

use celeriac_testkit::{Marked, Process, Signal, cargo_bin, eventually};

use crate::project::{DEADLINE, Program, Project};

const FILES: &str = "--pidfile=run/%n.pid --logfile=log/%n%I.log";
const MARK: &str = "CELERIAC_TEST_NODES";

/// A project whose detached workers are killed at the end of the test.
pub struct Nodes(pub Project);

impl Nodes {
    pub fn new() -> Self {
        Self(Project::on_rabbitmq(include_str!("apps/nodes.py")))
    }

    pub fn start(&self, command: &mut Command) -> Process {
        Process::start(command.env(MARK, self.0.dir.path()))
    }

    /// Sends a task to each queue, and returns the names of the nodes that ran them.
    pub fn consumers(&self, queues: &[&str]) -> String {
        let result = "proj.node.apply_async(queue=queue).get(timeout=100)";
        self.0.python(&format!("import proj; print(*({result} for queue in {queues:?}))"))
    }

    fn run(&self, program: Program, line: &str, code: i32) -> Process {
        let process = self.start(self.0.command(program, &[]).args(line.split(' ')));
        assert_eq!(process.wait(DEADLINE).code(), Some(code), "{line}\n{}", process.log());
        process
    }

    fn ok(&self, line: &str) -> String {
        self.run(Program::Celeriac, line, 0).stdout()
    }

    fn read(&self, file: &str) -> Option<String> {
        fs::read_to_string(self.0.dir.path().join(file)).ok()
    }

    fn processes(&self) -> Vec<Marked> {
        Marked::find(MARK, self.0.dir.path().to_str().unwrap())
    }

    fn wait_until_gone(&self) {
        eventually(DEADLINE, "the end of all workers", || self.processes().is_empty().then_some(()));
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.processes().into_iter().for_each(Marked::kill);
    }
}

#[test]
fn nodes_and_their_options_are_those_of_celery() {
    let nodes = Nodes::new();
    // The words without the programs: `python -m celery`, `celeriac`, and the path of the interpreter.
    let words = |text: &str| -> Vec<String> {
        let is_program = |word: &&str| word.starts_with('/') || word.starts_with("--executable=");
        text.replace("-m celery ", "")
            .split_whitespace()
            .filter(|word| !is_program(word))
            .map(Into::into)
            .collect()
    };
    for line in [
        format!("-A proj multi show 5 -c 3 -c:1-2 9 -Q:4,5 a,b --time-limit:3=7 --range-prefix=w {FILES}"),
        format!("multi get b@x a b@x --app=proj -c:b 2 -E --append=-Ofair {FILES} -- worker.pool=solo"),
        format!("multi names a b c@%h --prefix=p --hostname=example.com {FILES}"),
        format!("multi expand %n,%N,%h,%d,%i,%I 2 --suffix=a.b {FILES}"),
    ] {
        let celerys = words(&nodes.run(Program::Celery, &line, 0).stdout());
        assert!(celerys.len() > 1, "{line}");
        let ours = nodes.ok(&line);
        assert!(!ours.contains("-m celery"), "{ours}");
        assert_eq!(words(&ours), celerys, "{line}");
    }
}

#[test]
fn stop_and_kill_find_a_pidfile_in_the_working_directory() {
    let nodes = Nodes::new();
    fs::create_dir(nodes.0.dir.path().join("site")).unwrap();
    nodes.0.dir.write("site/inner.py", include_str!("apps/nodes.py"));
    for (command, leaves_pidfile) in [("stop", false), ("kill", true)] {
        nodes.ok(&format!("--workdir site --app inner multi start 1 {FILES} -- worker.concurrency=1"));
        nodes.ok(&format!("multi {command} 1 --workdir=site --pidfile=run/%n.pid"));
        nodes.wait_until_gone();
        assert_eq!(nodes.read("site/run/celery1.pid").is_some(), leaves_pidfile, "{command}");
    }
}

#[test]
fn c_fakefork_keeps_a_worker_in_the_foreground() {
    let nodes = Nodes::new();
    let mut command = nodes.0.command(Program::Celeriac, &["-A", "proj", "worker", "-D", "-linfo", "-c1"]);
    let worker = nodes.start(command.env("C_FAKEFORK", "1"));
    worker.wait_for_line(" ready.", DEADLINE);
    worker.signal(Signal::TERM);
    assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
}

#[test]
fn errors_are_named_and_have_an_exit_code() {
    let nodes = Nodes::new();
    for (line, code, text) in [
        ("start a -A missing", 1, "The module missing was not found"),
        ("begin a", 1, "Invalid command: begin"),
        ("show a -c:2 1", 2, "No node at index '2'"),
        ("show 2 -c:1-10001 1", 2, "at most 10000 nodes"),
        ("show a --cmd=manage.py", 2, "--cmd must start with"),
        ("show a --python=/no/python", 1, "/no/python is not an executable file"),
    ] {
        let error = nodes.run(Program::Celeriac, &format!("multi {line} {FILES}"), code).stderr();
        assert!(error.contains(text) && !error.contains("Traceback"), "{line}: {error}");
    }
}

mod ci {
    use super::*;

    #[test]
    fn the_commands_of_a_systemd_unit_start_reload_and_stop_workers() {
        let nodes = Nodes::new();
        let options = format!("a b {FILES} --loglevel=INFO -c 1 -Q:a first -Q:2 second --without-mingle");
        nodes.ok(&format!("-A proj multi start {options}"));
        let pid = nodes.read("run/a.pid").unwrap();
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", pid.trim())).unwrap();
        let program = fs::read_link(format!("/proc/{}/exe", children.split(' ').next().unwrap())).unwrap();
        assert_eq!(program.file_name(), cargo_bin("celeriac").file_name());
        assert_eq!(nodes.consumers(&["first", "second"]), "a b");

        nodes.ok(&format!("-A proj multi restart {options}"));
        assert_ne!(nodes.read("run/a.pid").unwrap(), pid);
        assert_eq!(nodes.consumers(&["first", "second"]), "a b");

        nodes.ok(&format!("multi stopwait a b {FILES} --loglevel=INFO"));
        assert_eq!((nodes.read("run/a.pid"), nodes.read("run/b.pid")), (None, None));
        assert_eq!(nodes.read("log/b-1.log").unwrap().matches("succeeded").count(), 2);
        nodes.wait_until_gone();
    }
}
