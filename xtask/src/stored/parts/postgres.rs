//! Half of a chord in PostgreSQL, in the tables of Celery or of django-celery-results.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use celeriac_testkit::postgres;
use serde_json::{Value, json};

use super::tasks::{begin_chord_in, finish_chord_in};
use crate::cargo::output;
use crate::stored::deployment::Deployment;

pub const DUMP: &str = "results.sql";
/// In seconds. With `result_expires=None`, the record of a chord would last for only 30 days.
const CENTURY: &str = "3153600000";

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
    finish_chord_in(site, &format!("{scheme}+{}", postgres().url(&database)), &expected["result"])
}

fn begin(site: &Deployment<'_>, scheme: &str, database: &str) -> Result<Value> {
    let url = postgres().url(database);
    let result = begin_chord_in(site, &format!("{scheme}+{url}"), CENTURY)?;
    let options = ["--inserts", "--no-owner", "--table=*celer*", "--table=task*_id_sequence"];
    let dump = output(Command::new("pg_dump").args(options).arg(url))?;
    // Settings and psql's own commands depend on the version of PostgreSQL.
    let is_needed = |line: &&str| !["\n", "--", "SET ", "\\"].iter().any(|start| line.starts_with(start));
    site.launcher.files.write(DUMP, dump.split_inclusive('\n').filter(is_needed).collect::<String>());
    Ok(json!({ "scheme": scheme, "result": result }))
}
