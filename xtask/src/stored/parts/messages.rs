//! Messages in each state: ready, due, waiting for a countdown, and held by a killed worker.

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};
use serde_json::{Value, json};

use crate::launcher::stop;
use crate::stored::build::{CELERIAC, HELLO};
use crate::stored::deployment::{DEADLINE, Deployment};

/// Both languages send, because each writes the broker's format by its own code. Returns the results by their ids.
pub fn send(site: &Deployment<'_>) -> Result<Value> {
    site.script(&["desk", "send_waiting"])?;
    let mut results = json!({"ready": "ready", "urgent": "urgent", "due": "due"});
    let call =
        |options| site.run(HELLO, &format!(r#"call tasks.echo --args ["rust"] --queue waiting {options}"#));
    for options in ["", "--countdown 1"] {
        results[call(options)?] = "rust".into();
    }
    call("--eta 2126-01-01T00:00:00Z")?;
    Ok(results)
}

pub fn run_waiting(site: &Deployment<'_>, results: &Value) -> Result<()> {
    finish(&site.worker("-Q waiting"), results)?;
    has_countdowns(site, "waiting", 2)
}

/// A worker runs one late task, and has reserved another and a countdown.
pub fn hold(site: &Deployment<'_>) -> Result<Value> {
    let worker = site.worker_of(CELERIAC, "-A desk", "-c 1 -n desk@released");
    site.script(&["desk", "send_held"])?;
    eventually(DEADLINE, "the first task starts", || {
        site.launcher.files.path().join("running").exists().then_some(())
    });
    worker.wait_for_line("[reserved] received", DEADLINE);
    site.doomed.borrow_mut().push(worker);
    Ok(json!({"running": "running", "reserved": "reserved"}))
}

pub fn run_held(site: &Deployment<'_>, results: &Value) -> Result<()> {
    site.launcher.files.write("desk-proceeds", "");
    finish(&site.worker_of(CELERIAC, "-A desk", "-c 2"), results)?;
    has_countdowns(site, "desk", 1)
}

/// Stops a worker once it has these results.
fn finish(worker: &Process, results: &Value) -> Result<()> {
    for (id, result) in results.as_object().context("results")? {
        let line = worker.wait_for_line(&format!("[{id}] succeeded"), DEADLINE);
        ensure!(line.ends_with(&format!(": '{}'", result.as_str().context("a text")?)), "{line}");
    }
    stop(worker)
}

/// The countdowns of the next century are all that is left in a queue.
fn has_countdowns(site: &Deployment<'_>, queue: &str, count: usize) -> Result<()> {
    let purged = site.run(HELLO, &format!("purge --force -Q {queue}"))?;
    ensure!(purged.contains(&format!("Purged {count} ")), "not {count} countdowns: {purged}");
    Ok(())
}
