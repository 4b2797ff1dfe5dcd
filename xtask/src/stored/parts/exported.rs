//! The file of `celeriac export-config`.

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::launcher::stop;
use crate::stored::build::{CELERIAC, HELLO};
use crate::stored::deployment::Deployment;

pub const FILE: &str = "celeriac.json";

pub fn write(site: &Deployment<'_>) -> Result<Value> {
    site.run(CELERIAC, &format!("-A moved export-config --output {FILE}"))?;
    Ok(call(site)?.into())
}

pub fn check(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    let result = call(site)?;
    ensure!(*expected == result, "the caller got {result}");
    Ok(())
}

/// Python calls a worker that knows its queues, their arguments, the key prefix and the result store only from the file.
fn call(site: &Deployment<'_>) -> Result<String> {
    let worker = site.worker_of(HELLO, &format!("--config {FILE}"), "");
    let result = site.script(&["moved"])?;
    stop(&worker)?;
    Ok(result)
}
