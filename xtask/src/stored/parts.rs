//! What a released version has left in each broker and beside it. This version has to continue from there.
//!
//! Each part has a function that a released version runs once, and one that checks this version against its outcome.
//! The data must never expire.

mod exported;
mod history;
mod limits;
mod postgres;
mod recovery;
mod schedules;
mod tasks;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use celeriac_testkit::{rabbitmq, workspace_root};
use serde_json::{Value, json};

use super::build::has_recovery;
use super::deployment::{BROKERS, Deployment, Server, on_each_broker};

type Write = fn(&Deployment<'_>) -> Result<Value>;
type Check = fn(&Deployment<'_>, &Value) -> Result<()>;
/// A name, the brokers on which it runs, and its two functions.
type Part = (&'static str, &'static [&'static str], Write, Check);

const SINCE_0_2: [Part; 5] = [
    ("history", &["sqlite"], history::write, history::check),
    ("chord", &["sqlite"], tasks::begin_chord, tasks::finish_chord),
    ("acknowledgement", &BROKERS, tasks::acknowledge, tasks::skip_acknowledged),
    ("failure", &BROKERS, tasks::keep_failure, tasks::retry_failure),
    ("schedules", &BROKERS, schedules::write, schedules::check),
];
/// Those that kill a worker come last, so that the data is as a kill leaves it.
const SINCE_0_3: [Part; 5] = [
    ("exported settings", &["rabbitmq", "redis"], exported::write, exported::check),
    ("chord in Celery's tables", &["rabbitmq"], postgres::begin_in_celery, postgres::finish),
    ("chord in Django's tables", &["redis"], postgres::begin_in_django, postgres::finish),
    ("limits", &["redis", "sqlite"], limits::write, limits::check),
    ("recovery log", &BROKERS, recovery::write, recovery::check),
];
const EXPECTED: &str = "expected.json";
/// Celery's schedule file is not among them, so that last runs can only come from a ledger.
const FILES: [&str; 9] = [
    EXPECTED,
    "broker.json",
    "broker.sqlite",
    "results.sqlite",
    "monitor.sqlite",
    "state.acknowledged",
    "limits.sqlite",
    exported::FILE,
    postgres::DUMP,
];

/// Has the programs of a commit write its data again, and continue from it.
///
/// # Errors
/// When a program does not do its work.
pub fn write(commit: &str, programs: &Path, python: &Path) -> Result<()> {
    on_each_broker(|broker| {
        let (site, mut expected) = (Deployment::new(broker, programs, python), json!({}));
        for (name, _, write, _) in parts(commit, broker) {
            expected[name] = write(&site).context(name)?;
        }
        site.launcher.files.write(EXPECTED, format!("{expected:#}\n"));
        // AMQP cannot list queues or their arguments.
        let queues = match &*site.server {
            Server::RabbitMq(vhost) => rabbitmq().management(&format!("queues/{}", vhost.name())),
            _ => json!([]),
        };
        site.script(&["snapshot", "save", &queues.to_string()])?;
        copy(site.launcher.files.path(), &folder(commit, broker))
    })?;
    check(commit, programs, python)
}

/// Loads the data of a commit into each broker, and runs these programs on it.
///
/// # Errors
/// When something is missing or is read differently.
pub fn check(commit: &str, programs: &Path, python: &Path) -> Result<()> {
    on_each_broker(|broker| {
        let (site, stored) = (Deployment::new(broker, programs, python), folder(commit, broker));
        let expected: Value = serde_json::from_slice(&fs::read(stored.join(EXPECTED))?)?;
        copy(&stored, site.launcher.files.path())?;
        site.script(&["snapshot", "load"])?;
        for (name, _, _, check) in parts(commit, broker) {
            check(&site, &expected[name]).with_context(|| format!("the {name} of {commit}"))?;
        }
        Ok(())
    })
}

fn parts(commit: &str, broker: &str) -> impl Iterator<Item = Part> {
    let later = SINCE_0_3.into_iter().filter(move |_| has_recovery(commit));
    SINCE_0_2.into_iter().chain(later).filter(move |part| part.1.contains(&broker))
}

fn folder(commit: &str, broker: &str) -> PathBuf {
    workspace_root().join("tests/stored/brokers").join(commit).join(broker)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for name in FILES.into_iter().filter(|name| from.join(name).exists()) {
        fs::copy(from.join(name), to.join(name))?;
    }
    Ok(())
}
