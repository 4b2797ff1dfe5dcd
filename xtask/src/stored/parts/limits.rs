//! The limit store: the permit of a killed worker, two tasks that wait behind it, and the unique keys of all three.

use std::fs;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};
use serde_json::Value;

use crate::launcher::stop;
use crate::stored::build::CELERIAC;
use crate::stored::deployment::{DEADLINE, Deployment, keeps_fields};

pub fn write(site: &Deployment<'_>) -> Result<Value> {
    let worker = start(site);
    site.script(&["crm", "first", "second", "third"])?;
    eventually(DEADLINE, "the first task starts", || started(site).ok());
    let key = eventually(DEADLINE, "two tasks wait", || key(site).ok().filter(|key| key["waiting"] == 2));
    worker.kill();
    Ok(key)
}

/// The key is listed as before. New calls derive the same keys, and all tasks run in order once the permit has ended.
pub fn check(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    keeps_fields(expected, &key(site)?)?;
    let worker = start(site);
    site.script(&["crm", "fourth", "third"])?;
    let third = expected["next"][1].as_str().context("an id")?;
    worker.wait_for_line(&format!("duplicate of {third}"), DEADLINE);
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

/// The key as `limits show` prints it, with only the ids of its tasks, because their ages change.
fn key(site: &Deployment<'_>) -> Result<Value> {
    let shown: Value = serde_json::from_str(&site.run(CELERIAC, "-A crm limits show crm:7 --json")?)?;
    let mut key = shown["keys"][0].clone();
    for list in ["holders", "next"] {
        key[list] = key[list].as_array().context(list)?.iter().map(|task| task["id"].clone()).collect();
    }
    Ok(key)
}
