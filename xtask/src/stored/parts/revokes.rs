//! The revokes that a broker keeps, by id and by stamp, and the tasks that they wait for.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::launcher::stop;
use crate::stored::build::HELLO;
use crate::stored::deployment::{DEADLINE, Deployment};

const KEEP: &str = "celeriac_keep_revokes=true";

/// Returns the ids of the revoked tasks.
pub fn write(site: &Deployment<'_>) -> Result<Value> {
    // The command fails when no worker answers, but the broker keeps the revoke.
    let tell = |command| site.start(HELLO, &format!("control {command}")).wait(DEADLINE);
    site.script(&["desk", "send_revoked"])?;
    stop(&site.worker(&format!("-Q idle {KEEP}")))?;
    tell("revoke by-id countdown");
    tell("revoke_by_stamped_headers customer=7");
    // A start folds the commands into one row. The last revoke remains a command.
    stop(&site.worker(&format!("-Q idle {KEEP}")))?;
    tell("revoke unheard");
    Ok(json!(["by-id", "countdown", "by-stamp", "unheard"]))
}

pub fn check(site: &Deployment<'_>, ids: &Value) -> Result<()> {
    let worker = site.worker(&format!("-Q revoked {KEEP}"));
    for id in ids.as_array().context("ids")?.iter().filter_map(Value::as_str) {
        worker.wait_for_line(&format!("Discarding revoked task: tasks.echo[{id}]"), DEADLINE);
    }
    worker.wait_for_line("[spared] succeeded", DEADLINE);
    stop(&worker)
}
