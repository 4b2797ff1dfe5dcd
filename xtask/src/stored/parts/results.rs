//! The result store in the broker's schema: a result, a saved group, half of a chord, and the row of a failed task.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::tasks::{begin_chord_in, finish_chord_in};
use crate::launcher::stop;
use crate::stored::build::{CELERIAC, HELLO};
use crate::stored::deployment::{CENTURY, DEADLINE, Deployment};

const PREFIX: &str = "postgresql-";

pub fn begin_chord(site: &Deployment<'_>) -> Result<Value> {
    begin_chord_in(site, PREFIX, &site.url, CENTURY)
}

pub fn finish_chord(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    finish_chord_in(site, PREFIX, &site.url, expected)
}

pub fn save_group(site: &Deployment<'_>) -> Result<Value> {
    site.script(&["shop", "save_group", &site.url])?;
    Ok(site.script(&["shop", "show_group", &site.url])?.into())
}

pub fn restore_group(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    let shown = site.script(&["shop", "show_group", &site.url])?;
    ensure!(*expected == shown, "the group is now {shown}");
    Ok(())
}

pub fn record_failure(site: &Deployment<'_>) -> Result<Value> {
    let worker = site.worker(&format!("-Q recorded result_backend={} result_expires={CENTURY}", site.url));
    let id = site.run(HELLO, r#"call tasks.fail --queue recorded --args ["Größe"]"#)?;
    worker.wait_for_line("ValueError('Größe')", DEADLINE);
    stop(&worker)?;
    Ok(id.into())
}

/// The task runs again with its argument.
pub fn retry_from_row(site: &Deployment<'_>, id: &Value) -> Result<()> {
    let (worker, id) = (site.worker("-Q recorded"), id.as_str().context("an id")?);
    site.run(CELERIAC, &format!("failed retry {id}"))?;
    worker.wait_for_line("ValueError('Größe')", DEADLINE);
    stop(&worker)
}
