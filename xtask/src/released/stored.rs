//! What a released version has left in each broker and beside it. This version has to continue from there.
//!
//! Each part has a function that a released version runs once, and one that checks this version against its outcome.
//! The data must never expire.

mod history;
mod schedules;
mod tasks;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use celeriac_testkit::{rabbitmq, workspace_root};
use serde_json::{Value, json};

use super::deployment::{BROKERS, Deployment, Server, on_each_broker};

type Write = fn(&Deployment<'_>) -> Result<Value>;
type Check = fn(&Deployment<'_>, &Value) -> Result<()>;

/// Names, the brokers on which they run, and their two functions.
const PARTS: [(&str, &[&str], Write, Check); 5] = [
    ("history", &["sqlite"], history::write, history::check),
    ("chord", &["sqlite"], tasks::begin_chord, tasks::finish_chord),
    ("acknowledgement", &BROKERS, tasks::acknowledge, tasks::skip_acknowledged),
    ("failure", &BROKERS, tasks::keep_failure, tasks::retry_failure),
    ("schedules", &BROKERS, schedules::write, schedules::check),
];
const EXPECTED: &str = "expected.json";
/// Celery's schedule file is not among them, so that last runs can only come from a ledger.
const FILES: [&str; 6] =
    [EXPECTED, "broker.json", "broker.sqlite", "results.sqlite", "monitor.sqlite", "state.acknowledged"];

/// Has the programs of a commit write its data again.
///
/// # Errors
/// When a program does not do its work.
pub fn write(commit: &str, programs: &Path, python: &Path) -> Result<()> {
    on_each_broker(|broker| {
        let (site, mut expected) = (Deployment::new(broker, programs, python), json!({}));
        for (name, _, write, _) in PARTS.into_iter().filter(|part| part.1.contains(&broker)) {
            expected[name] = write(&site).context(name)?;
        }
        site.folder.write(EXPECTED, format!("{expected:#}\n"));
        // AMQP cannot list queues or their arguments.
        let queues = match &*site.server {
            Server::RabbitMq(vhost) => rabbitmq().management(&format!("queues/{}", vhost.name())),
            _ => json!([]),
        };
        site.script(&["snapshot", "save", &queues.to_string()])?;
        copy(site.folder.path(), &folder(commit, broker))
    })
}

/// Loads the data of a commit into each broker, and runs these programs on it.
///
/// # Errors
/// When something is missing or is read differently.
pub fn check(commit: &str, programs: &Path, python: &Path) -> Result<()> {
    on_each_broker(|broker| {
        let (site, stored) = (Deployment::new(broker, programs, python), folder(commit, broker));
        let expected: Value = serde_json::from_slice(&fs::read(stored.join(EXPECTED))?)?;
        copy(&stored, site.folder.path())?;
        site.script(&["snapshot", "load"])?;
        for (name, _, _, check) in PARTS.into_iter().filter(|part| part.1.contains(&broker)) {
            check(&site, &expected[name]).with_context(|| format!("the {name} of {commit}"))?;
        }
        Ok(())
    })
}

fn folder(commit: &str, broker: &str) -> PathBuf {
    workspace_root().join("tests/released/stored").join(commit).join(broker)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for name in FILES.into_iter().filter(|name| from.join(name).exists()) {
        fs::copy(from.join(name), to.join(name))?;
    }
    Ok(())
}
