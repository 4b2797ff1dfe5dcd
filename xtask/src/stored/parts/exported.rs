//! The file of `celeriac export-config`.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::launcher::stop;
use crate::stored::build::{CELERIAC, HELLO};
use crate::stored::deployment::{Deployment, keeps_fields};

pub const FILE: &str = "celeriac.json";
const NEWER_SETTINGS: [&str; 2] = ["celeriac_handover_after", "celeriac_wait_for_unknown"];

pub fn write(site: &Deployment<'_>) -> Result<Value> {
    site.run(CELERIAC, &format!("-A moved export-config --output {FILE}"))?;
    Ok(call(site)?.into())
}

pub fn check(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    let result = call(site)?;
    ensure!(*expected == result, "the caller got {result}");
    Ok(())
}

/// What a worker takes from the fields that came after 0.3.0: settings, and the options of a task.
pub fn newer_fields(site: &Deployment<'_>) -> Result<Value> {
    let worker = site.worker_of(HELLO, &format!("--config {FILE}"), "");
    let ask = |question: &str| -> Result<Value> {
        let line = format!("--config {FILE} inspect {question} --json --timeout 60 --destination w@released");
        Ok(serde_json::from_str::<Value>(&site.run(HELLO, &line)?)?["w@released"].take())
    };
    let (conf, tasks) = (ask("conf")?, ask("registered rate_limit")?);
    stop(&worker)?;
    let echo = tasks.as_array().into_iter().flatten().find(|task| task.to_string().contains("tasks.echo"));
    let mut fields: Value = NEWER_SETTINGS.iter().map(|name| (*name, conf[name].clone())).collect();
    fields["task"] = json!(echo);
    Ok(fields)
}

pub fn check_newer_fields(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    keeps_fields(expected, &newer_fields(site)?)
}

/// Python calls a worker that knows its queues, their arguments, the key prefix and the result store only from the file.
fn call(site: &Deployment<'_>) -> Result<String> {
    let worker = site.worker_of(HELLO, &format!("--config {FILE}"), "");
    let result = site.script(&["moved"])?;
    stop(&worker)?;
    Ok(result)
}
