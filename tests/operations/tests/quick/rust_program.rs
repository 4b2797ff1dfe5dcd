//! The example `hello`, as a client and as a worker.

use crate::project::{Program, Project, output, stop};

#[test]
fn tasks_succeed_retry_and_fail() {
    let project = Project::on_sqlite("");
    let hello = |args: &[&str]| output(&project.command(Program::Hello, args));
    let calls = [("tasks.add", "[2, 3]"), ("tasks.flaky", "[2]"), ("tasks.fail", r#"["no stock"]"#)];
    let [sum, retries, failure] = calls.map(|(task, args)| hello(&["call", task, "-a", args]));
    let worker = project.worker(Program::Hello, &[]);
    assert_eq!([hello(&["result", &sum]), hello(&["result", &retries])], ["5", "2"]);
    let failed = project.run(Program::Hello, &["result", &failure]);
    assert!(failed.code == Some(1) && failed.stderr.contains("no stock"), "{failed:?}");
    stop(&worker);
}
