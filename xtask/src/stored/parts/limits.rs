//! The limit store: the permit of a killed worker, two tasks that wait behind it, the unique keys of all three,
//! and the period of a task that has ended.

use std::fs;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};
use serde_json::Value;

use crate::launcher::stop;
use crate::stored::build::CELERIAC;
use crate::stored::deployment::{DEADLINE, Deployment, keeps_fields};

/// The id of the task whose period lasts. The data of 57bf8830 has none.
const PERIOD: &str = "period of";

pub fn write(site: &Deployment<'_>) -> Result<Value> {
    let worker = start(site);
    site.script(&["crm", "report"])?;
    let report = worker.wait_for_line(" succeeded ", DEADLINE);
    let report = report.split("crm.report[").nth(1).and_then(|rest| rest.split(']').next());
    site.script(&["crm", "first", "second", "third"])?;
    eventually(DEADLINE, "the first task starts", || started(site).ok());
    let mut key = eventually(DEADLINE, "two tasks wait", || key(site).ok().filter(|key| key["waiting"] == 2));
    worker.kill();
    key[PERIOD] = report.context("the id of the report")?.into();
    Ok(key)
}

/// The keys are listed as before. New calls derive the same concurrency key, and all tasks run in order once the permit has ended.
pub fn check(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    let mut expected = expected.clone();
    let report = expected.as_object_mut().and_then(|fields| fields.remove(PERIOD));
    keeps_fields(&expected, &key(site)?)?;
    if let Some(Value::String(id)) = report {
        let listed = site.run(CELERIAC, "-A crm limits --json")?;
        ensure!(listed.contains(&id), "the period of {id} is missing:\n{listed}");
    }
    let worker = start(site);
    // The unique keys of 0.6 name no app, so they drop no new call.
    site.script(&["crm", "fourth", "fourth"])?;
    worker.wait_for_line("duplicate of ", DEADLINE);
    site.launcher.files.write("proceed", "");
    worker.wait_for_line(": 'fourth'", DEADLINE);
    let order = started(site)?;
    ensure!(
        order.lines().eq(["first", "second", "third", "fourth"]),
        "the tasks ran in this order:\n{order}"
    );
    stop(&worker)
}

fn start(site: &Deployment<'_>) -> Process {
    site.worker_of(CELERIAC, "-A crm", "-c 2")
}

fn started(site: &Deployment<'_>) -> Result<String> {
    Ok(fs::read_to_string(site.launcher.files.path().join("started"))?)
}

/// The key as `limits show` prints it, without what changes with time.
fn key(site: &Deployment<'_>) -> Result<Value> {
    let shown: Value = serde_json::from_str(&site.run(CELERIAC, "-A crm limits show crm:7 --json")?)?;
    let mut key = shown["keys"][0].clone();
    key.as_object_mut().context("the key")?.remove("still_seconds");
    for list in ["holders", "next"] {
        key[list] = key[list].as_array().context(list)?.iter().map(|task| task["id"].clone()).collect();
    }
    Ok(key)
}
