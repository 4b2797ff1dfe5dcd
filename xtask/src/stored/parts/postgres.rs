//! Dumps of PostgreSQL: a broker, and half of a chord in the tables of Celery or of django-celery-results.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use celeriac_testkit::postgres;
use serde_json::{Value, json};

use super::tasks::{begin_chord_in, finish_chord_in};
use crate::cargo::output;
use crate::stored::deployment::{CENTURY, Deployment};

pub const DUMP: &str = "results.sql";
pub const BROKER: &str = "broker.sql";
/// The broker deletes a recovery log that was not used for 14 days, and the counters that its records name. Without
/// its last time, the clock of the limit store goes on from where it stood.
const RENEW: &str = "\
UPDATE celeriac.queue SET ends_at = now() + expires WHERE ends_at IS NOT NULL AND expires IS NOT NULL;
UPDATE celeriac.stamp SET expires_at = now() + interval '1 day';
UPDATE celeriac.limit_clock SET wall = NULL";

/// Dumps the schema of the broker and the limit store. Its routines are stored too.
pub fn save_broker(site: &Deployment<'_>) -> Result<()> {
    site.launcher.files.write(BROKER, dump(&site.url, &["--schema=celeriac"])?);
    Ok(())
}

pub fn load_broker(site: &Deployment<'_>) -> Result<()> {
    let mut psql = site.launcher.command("psql", "--no-psqlrc --single-transaction --set=ON_ERROR_STOP=1");
    psql.args(["--command=SET check_function_bodies = false", "--file", BROKER, "--command", RENEW]);
    output(psql.arg(&site.url)).map(drop)
}

pub fn begin_in_celery(site: &Deployment<'_>) -> Result<Value> {
    begin(site, "db", &postgres().fresh_database())
}

pub fn begin_in_django(site: &Deployment<'_>) -> Result<Value> {
    begin(site, "django-db", &postgres().fresh_django_database())
}

/// Loads the tables into an empty database, and runs the second part and the body.
pub fn finish(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    let database = postgres().fresh_database();
    postgres().sql(&database, &fs::read_to_string(site.launcher.files.path().join(DUMP)).context(DUMP)?);
    let scheme = expected["scheme"].as_str().context("a scheme")?;
    finish_chord_in(site, "", &format!("{scheme}+{}", postgres().url(&database)), &expected["result"])
}

fn begin(site: &Deployment<'_>, scheme: &str, database: &str) -> Result<Value> {
    let url = postgres().url(database);
    let result = begin_chord_in(site, "", &format!("{scheme}+{url}"), CENTURY)?;
    site.launcher.files.write(DUMP, dump(&url, &["--table=*celer*", "--table=task*_id_sequence"])?);
    Ok(json!({ "scheme": scheme, "result": result }))
}

fn dump(url: &str, objects: &[&str]) -> Result<String> {
    let dump = output(Command::new("pg_dump").args(["--inserts", "--no-owner"]).args(objects).arg(url))?;
    // Settings and psql's own commands depend on the version of PostgreSQL.
    let is_needed = |line: &&str| !["\n", "--", "SET ", "\\"].iter().any(|start| line.starts_with(start));
    Ok(dump.split_inclusive('\n').filter(is_needed).collect())
}
