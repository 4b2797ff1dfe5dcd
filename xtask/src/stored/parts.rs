//! What an earlier version has left in each broker and beside it. This version has to continue from there.
//!
//! Each part has a function that an earlier version runs once, and one that checks this version against its outcome.
//! The data must never expire.

mod exported;
mod history;
mod limits;
mod messages;
mod postgres;
mod recovery;
mod results;
mod revokes;
mod schedules;
mod tasks;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, rabbitmq, workspace_root};
use serde_json::{Value, json};

use super::build::Version;
use super::deployment::{BROKERS, Deployment, Server, in_parallel};

type Write = fn(&Deployment<'_>) -> Result<Value>;
type Check = fn(&Deployment<'_>, &Value) -> Result<()>;
/// A name, the brokers on which it is written, and its two functions.
type Part = (&'static str, &'static [&'static str], Write, Check);

/// Those that kill a worker come last, so that the data is as a kill leaves it.
const PARTS: [Part; 18] = [
    ("history", &["sqlite"], history::write, history::check),
    ("chord", &["sqlite"], tasks::begin_chord, tasks::finish_chord),
    // Where a broker may lose its last writes, a worker notes no acknowledgement.
    ("acknowledgement", &["rabbitmq", "sqlite"], tasks::acknowledge, tasks::skip_acknowledged),
    ("failure", &BROKERS, tasks::keep_failure, tasks::retry_failure),
    ("schedules", &BROKERS, schedules::write, schedules::check),
    ("exported settings", &["rabbitmq", "redis", "postgresql"], exported::write, exported::check),
    ("newer exported settings", &["redis"], exported::newer_fields, exported::check_newer_fields),
    ("chord in Celery's tables", &["rabbitmq"], postgres::begin_in_celery, postgres::finish),
    ("chord in Django's tables", &["redis"], postgres::begin_in_django, postgres::finish),
    ("chord in Redis", &["redis"], tasks::begin_redis_chord, tasks::finish_redis_chord),
    ("chord in PostgreSQL", &["postgresql"], results::begin_chord, results::finish_chord),
    ("saved group", &["postgresql"], results::save_group, results::restore_group),
    ("failure in its row", &["postgresql"], results::record_failure, results::retry_from_row),
    ("waiting messages", &BROKERS, messages::send, messages::run_waiting),
    ("revokes", &BROKERS, revokes::write, revokes::check),
    ("held messages", &BROKERS, messages::hold, messages::run_held),
    ("limits", &["redis", "sqlite", "postgresql"], limits::write, limits::check),
    ("recovery log", &BROKERS, recovery::write, recovery::check),
];
const EXPECTED: &str = "expected.json";
/// Celery's schedule file is not among them, so that last runs can only come from a ledger.
const FILES: [&str; 10] = [
    EXPECTED,
    "broker.json",
    "broker.sqlite",
    "results.sqlite",
    "monitor.sqlite",
    "state.acknowledged",
    "limits.sqlite",
    exported::FILE,
    postgres::DUMP,
    postgres::BROKER,
];

/// Has the programs of a commit write its data again, and continue from it.
///
/// # Errors
/// When a program does not do its work.
pub fn write(commit: &str, version: &Version) -> Result<()> {
    in_parallel(&BROKERS, |broker| {
        let (site, mut expected) = (Deployment::new(broker, version), json!({}));
        for (name, _, write, _) in PARTS.into_iter().filter(|part| part.1.contains(&broker)) {
            expected[name] = write(&site).context(name)?;
        }
        site.doomed.take().iter().for_each(Process::kill);
        site.launcher.files.write(EXPECTED, format!("{expected:#}\n"));
        save(&site)?;
        copy(site.launcher.files.path(), &folder(commit, broker))
    })?;
    check(commit, version)
}

/// Loads the data of a commit into each broker, and runs these programs on it.
///
/// # Errors
/// When something is missing or is read differently.
pub fn check(commit: &str, version: &Version) -> Result<()> {
    in_parallel(&subfolders(&root().join(commit))?, |broker| {
        let (site, stored) = (Deployment::new(broker, version), folder(commit, broker));
        let expected: Value = serde_json::from_slice(&fs::read(stored.join(EXPECTED))?)?;
        copy(&stored, site.launcher.files.path())?;
        match site.server {
            Server::Postgres(_) => postgres::load_broker(&site)?,
            _ => drop(site.script(&["snapshot", "load"])?),
        }
        let parts = Vec::from_iter(PARTS.into_iter().filter(|part| expected.get(part.0).is_some()));
        ensure!(
            expected.as_object().is_some_and(|all| all.len() == parts.len()),
            "{EXPECTED} has an unknown part"
        );
        for (name, _, _, check) in parts {
            check(&site, &expected[name]).with_context(|| format!("the {name} of {commit}"))?;
        }
        Ok(())
    })
}

/// Puts the content of the broker into the working folder.
fn save(site: &Deployment<'_>) -> Result<()> {
    let queues = match &site.server {
        Server::Postgres(_) => return postgres::save_broker(site),
        // AMQP cannot list queues or their arguments.
        Server::RabbitMq(vhost) => rabbitmq().management(&format!("queues/{}", vhost.name())),
        _ => json!([]),
    };
    site.script(&["snapshot", "save", &queues.to_string()]).map(drop)
}

/// The commits that have data.
pub fn commits() -> Result<Vec<String>> {
    subfolders(&root())
}

fn root() -> PathBuf {
    workspace_root().join("tests/stored/brokers")
}

fn folder(commit: &str, broker: &str) -> PathBuf {
    root().join(commit).join(broker)
}

fn subfolders(folder: &Path) -> Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for name in FILES.into_iter().filter(|name| from.join(name).exists()) {
        fs::copy(from.join(name), to.join(name))?;
    }
    Ok(())
}
