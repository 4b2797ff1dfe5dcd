//! Writes the files of a released version again: a queue, results and the state of a worker, in SQLite.
//!
//! `crates/celeriac/tests/stored/files.rs` opens them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};
use serde_json::Value;

use crate::cargo::{output, run};
use crate::launcher::{Launcher, start_worker, stop};

const DEADLINE: Duration = Duration::from_secs(60);
const FILES: [&str; 3] = ["queue.sqlite", "results.sqlite", "state.sqlite"];
const ACKNOWLEDGED: &str = "state.sqlite.acknowledged";
/// The least value of the logical clock in the file.
const CLOCK: u64 = 100;
/// A killed worker leaves the latest changes in a second file, which is large. This moves them into the first.
const CHECKPOINT: &str = "\
import sqlite3, sys
for name in sys.argv[1:]:
    connection = sqlite3.connect(name)
    connection.execute('PRAGMA wal_checkpoint(TRUNCATE)')
    connection.close()";

/// Writes the files into a folder, and beside them the ids of the tasks.
///
/// # Errors
/// When the program does not do its work.
pub fn write(hello: &Path, to: &Path) -> Result<()> {
    let writer = Writer { hello, launcher: Launcher::new("python3") };
    let folder = &writer.launcher.files;
    let mut expected = writer.first_worker()?;
    expected.extend(writer.killed_worker()?);
    let lines: String = expected.iter().map(|(name, value)| format!("{name} {value}\n")).collect();
    fs::create_dir_all(to)?;
    fs::write(to.join("expected.txt"), lines)?;
    run(writer.launcher.python("-c").arg(CHECKPOINT).args(FILES))?;
    for name in FILES {
        fs::copy(folder.path().join(name), to.join(name))?;
    }
    // The first released version has no such file.
    if folder.path().join(ACKNOWLEDGED).exists() {
        fs::copy(folder.path().join(ACKNOWLEDGED), to.join(ACKNOWLEDGED))?;
    }
    Ok(())
}

type Expected = Vec<(&'static str, String)>;

/// A released program, and the folder that it works in.
struct Writer<'a> {
    hello: &'a Path,
    launcher: Launcher,
}

impl Writer<'_> {
    /// A worker that ends in order: results of every kind, revokes, clock and counters.
    fn first_worker(&self) -> Result<Expected> {
        let revoked = self.call(&["tasks.add", "--args", "[1, 1]", "--queue", "later"])?;
        let worker = self.worker("w1@released", &["--statedb", "state.sqlite", "result_extended=true"]);
        let succeeded = self.call(&["tasks.add", "--args", "[2, 3]"])?;
        let failed = self.call(&["tasks.fail", "--args", r#"["no luck"]"#])?;
        let retried = self.call(&["tasks.flaky", "--args", "[1]"])?;
        let echoed =
            self.call(&["tasks.echo", "--kwargs", r#"{"value": {"text": "Grüße", "list": [2.5, null]}}"#])?;
        for id in [&succeeded, &retried, &echoed] {
            output(&mut self.run(&["result", id]))?;
        }
        let failure = self.run(&["result", &failed]).output()?;
        ensure!(failure.status.code() == Some(1), "tasks.fail has not failed");
        output(&mut self.run(&["control", "revoke", &revoked]))?;
        output(&mut self.run(&["control", "revoke_by_stamped_headers", "customer=7"]))?;
        let clock = || Ok::<_, anyhow::Error>(self.inspect("w1@released", "clock")?["clock"].as_u64());
        // Each question moves it. A worker without the file would not get as far.
        while clock()? < Some(CLOCK) {}
        let clock = CLOCK.to_string();
        stop(&worker)?;
        Ok(vec![
            ("revoked", revoked),
            ("succeeded", succeeded),
            ("failed", failed),
            ("retried", retried),
            ("echoed", echoed),
            ("clock", clock),
        ])
    }

    /// A worker that is killed while it runs one task and holds another, and tasks that nobody has taken.
    fn killed_worker(&self) -> Result<Expected> {
        // By default, a full worker of 0.3.0 reserves nothing.
        let options = ["--concurrency", "1", "--prefetch-multiplier", "2", "task_track_started=true"];
        let worker = self.worker("w2@released", &options);
        let interrupted = self.call(&["tasks.sleep", "--args", "[3600]"])?;
        self.wait_for("active", &interrupted);
        let held = self.call(&["tasks.echo", "--args", r#"["held"]"#])?;
        self.wait_for("reserved", &held);
        let later = ["--queue", "later"];
        let waiting = self.call(&[&["tasks.add", "--args", "[3, 4]"][..], &later].concat())?;
        let due = ["tasks.add", "--args", "[4, 4]", "--eta", "2026-01-01T00:00:00Z"];
        let due = self.call(&[&due[..], &later].concat())?;
        let packed = ["tasks.echo", "--args", r#"["packed"]"#, "--serializer", "msgpack"];
        let packed = self.call(&[&packed[..], &later].concat())?;
        worker.kill();
        Ok(vec![
            ("interrupted", interrupted),
            ("held", held),
            ("waiting", waiting),
            ("due", due),
            ("packed", packed),
        ])
    }

    fn run(&self, args: &[&str]) -> Command {
        let mut command = self
            .launcher
            .command(self.hello, "--broker sqlite:queue.sqlite --result-backend sqlite:results.sqlite");
        command.args(args);
        command
    }

    /// Sends a task and returns its id.
    fn call(&self, args: &[&str]) -> Result<String> {
        let id = output(&mut self.run(&[&["call"][..], args].concat()))?;
        Ok(id.trim().to_owned())
    }

    fn worker(&self, name: &str, options: &[&str]) -> Process {
        let args = ["worker", "--loglevel", "info", "--hostname", name, "result_expires=None"];
        start_worker(self.run(&args).args(options))
    }

    fn inspect(&self, node: &str, question: &str) -> Result<Value> {
        let args = ["inspect", question, "--json", "--timeout", "10", "--destination", node];
        let mut answers: Value = serde_json::from_str(&output(&mut self.run(&args))?)?;
        answers.get_mut(node).map(Value::take).context("no answer")
    }

    /// Waits until the second worker lists the task.
    fn wait_for(&self, list: &str, id: &str) {
        eventually(DEADLINE, &format!("{id} is {list}"), || {
            let tasks = self.inspect("w2@released", list).ok()?;
            tasks.as_array()?.iter().any(|task| task["id"] == id).then_some(())
        });
    }
}
