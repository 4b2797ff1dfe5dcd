//! Unchanged Python apps.

use std::fs;

use celeriac_testkit::{Process, Python, Signal, TempDir, eventually, workspace_root};

use crate::project::{DEADLINE, Program, end, stop};
use crate::python_project;

/// Runs `examples/python_app` as its docstring says.
#[test]
fn the_python_example_needs_no_server() {
    let dir = TempDir::new();
    dir.write("words.py", fs::read(workspace_root().join("examples/python_app/words.py")).unwrap());
    dir.write("one.txt", "leaf leaf root");
    dir.write("two.txt", "Leaf stem");

    let mut python = Python::find().command();
    let mut celeriac = std::process::Command::new(celeriac_testkit::cargo_bin("celeriac"));
    celeriac
        .arg("--python")
        .arg(python.get_program())
        .args(["-A", "words", "worker", "-c", "2", "-l", "info"]);
    let worker = Process::start(celeriac.current_dir(dir.path()));
    worker.wait_for_line(" ready.", DEADLINE);

    let client = python.args(["words.py", "one.txt", "two.txt"]).current_dir(dir.path());
    let counted = client.output().unwrap();
    let (out, errors) = (String::from_utf8_lossy(&counted.stdout), String::from_utf8_lossy(&counted.stderr));
    assert!(counted.status.success(), "{errors}\n{}", worker.log());
    let words: Vec<_> = out.lines().map(str::trim).collect();
    assert_eq!(words, ["3 leaf", "1 root", "1 stem"], "{}", worker.log());
    for task in ["words.count", "words.most"] {
        assert!(worker.log().contains(&format!("Task {task}[")), "celeriac has run {task}: {}", worker.log());
    }
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}

#[test]
fn workflows_and_retries_end_as_on_celerys_worker() {
    // With two processes, Celery's `RETRY` can replace the failure of the last retry.
    for (program, processes) in [(Program::Celeriac, "2"), (Program::Celery, "1")] {
        let project = python_project();
        let _worker = project.worker(program, &["-c", processes]);
        let outcomes = project.in_app(
            "calls = [add.s(1, 2) | add.s(4), chord([add.s(1, 1), add.s(2, 2)], total.s()), fail.s('key')]\n\
             print(*map(outcome, [call.delay() for call in calls]), sep=', ')",
        );
        assert_eq!(outcomes, "SUCCESS 7, SUCCESS 6, FAILURE KeyError", "{program:?}");
        let mut sums = project.notes("add");
        sums.sort();
        assert_eq!(sums, ["1+1", "1+2", "2+2", "3+4"], "{program:?}");
        assert_eq!(project.notes("fail"), ["key"; 3], "{program:?}");
    }
}

#[test]
fn after_a_kill_a_late_task_runs_again_and_an_early_one_fails() {
    let project = python_project();
    let killed = project.worker(Program::Celeriac, &["-c", "2", "-n", "killed@h", "-l", "debug"]);
    project.in_app("early.apply_async(task_id='early'), late.apply_async(task_id='late')");
    for name in ["early", "late"] {
        project.wait_for_notes(name, 1);
    }
    eventually(DEADLINE, "the records of both", || {
        (killed.log().matches("is recorded").count() >= 2).then_some(())
    });
    killed.kill();

    let next = project.worker(Program::Celeriac, &["-c", "2", "-n", "next@h"]);
    project.wait_for_notes("late", 2);
    project.release("late");
    let outcomes =
        project.in_app("print(outcome(app.AsyncResult('early')), outcome(app.AsyncResult('late')))");
    assert_eq!(outcomes, "FAILURE WorkerLostError SUCCESS next@h");
    stop(&next);
    assert_eq!(project.notes("early"), ["killed@h"]);
    assert_eq!(project.notes("late"), ["killed@h", "next@h"]);
}
