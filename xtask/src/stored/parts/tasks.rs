//! What workers leave: half of a chord, an acknowledgement, and the message of a failed task.

use std::fs;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::eventually;
use serde_json::{Value, json};

use crate::launcher::stop;
use crate::stored::build::{CELERIAC, HELLO};
use crate::stored::deployment::{CENTURY, DEADLINE, Deployment, keeps_fields};

const RESULTS: &str = "sqlite:results.sqlite";
const WITH_STATE: &str = "-Q again --statedb state";

pub fn begin_chord(site: &Deployment<'_>) -> Result<Value> {
    begin_chord_in(site, "", RESULTS, "None")
}

pub fn finish_chord(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    finish_chord_in(site, "", RESULTS, expected)
}

pub fn begin_redis_chord(site: &Deployment<'_>) -> Result<Value> {
    begin_chord_in(site, "redis-", &site.url, CENTURY)
}

pub fn finish_redis_chord(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    finish_chord_in(site, "redis-", &site.url, expected)
}

/// One part is counted, and the other waits in its queue. The `prefix` of its ids and queues tells the chords of a broker apart.
pub fn begin_chord_in(site: &Deployment<'_>, prefix: &str, store: &str, expires: &str) -> Result<Value> {
    site.script(&["shop", "send_chord", prefix])?;
    let worker = site.worker(&format!("-Q {prefix}early result_backend={store} result_expires={expires}"));
    worker.wait_for_line(&format!("[{prefix}early-part] succeeded"), DEADLINE);
    stop(&worker)?;
    Ok(json!([3, 7]))
}

pub fn finish_chord_in(site: &Deployment<'_>, prefix: &str, store: &str, expected: &Value) -> Result<()> {
    let worker = site.worker(&format!("-Q {prefix}late result_backend={store} result_expires=None"));
    worker.wait_for_line(&format!("[{prefix}body] succeeded"), DEADLINE);
    let result = site.run(HELLO, &format!("--result-backend {store} result {prefix}body"))?;
    ensure!(*expected == serde_json::from_str::<Value>(&result)?, "the body got {result}");
    stop(&worker)
}

pub fn acknowledge(site: &Deployment<'_>) -> Result<Value> {
    let id = site.script(&["shop", "redeliver"])?;
    let worker = site.worker(WITH_STATE);
    worker.wait_for_line(" succeeded ", DEADLINE);
    let file = site.launcher.files.path().join("state.acknowledged");
    let lines =
        eventually(DEADLINE, "an acknowledgement", || fs::read(&file).ok().filter(|lines| !lines.is_empty()));
    // The file stays as a kill would leave it, and the broker gets no leases that have to expire.
    stop(&worker)?;
    fs::write(file, lines)?;
    Ok(id.into())
}

pub fn skip_acknowledged(site: &Deployment<'_>, id: &Value) -> Result<()> {
    site.script(&["shop", "redeliver"])?;
    let worker = site.worker(WITH_STATE);
    let line = worker.wait_for_line(id.as_str().context("an id")?, DEADLINE);
    ensure!(line.contains("it has already run"), "the message has another key now: {line}");
    stop(&worker)
}

pub fn keep_failure(site: &Deployment<'_>) -> Result<Value> {
    let worker =
        site.worker(&format!("-Q failing celeriac_keep_failed=true celeriac_failed_max_age={CENTURY}"));
    site.run(HELLO, r#"call tasks.fail --queue failing --args ["Grüße"]"#)?;
    let kept = eventually(DEADLINE, "a kept failure", || site.list("failed").ok()?.pop());
    stop(&worker)?;
    Ok(kept)
}

/// The task is listed as before, and runs again with its argument.
pub fn retry_failure(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    keeps_fields(expected, site.list("failed")?.first().context("no task is kept")?)?;
    let worker = site.worker("-Q failing");
    let id = expected["id"].as_str().context("an id")?;
    site.run(CELERIAC, &format!("failed retry {id}"))?;
    worker.wait_for_line("ValueError('Grüße')", DEADLINE);
    ensure!(site.list("failed")?.iter().all(|kept| kept["id"] != id), "the task is still kept");
    stop(&worker)
}
