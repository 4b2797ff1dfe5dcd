//! The Python package's tests and one app, with the oldest and the newest of all that it supports.

use std::fs;
use std::process::Command;

use anyhow::Result;
use celeriac_testkit::{BUILT, SharedServers, workspace_root};

use super::build::build;
use super::suites::{passes_with_log, python_package, rust, take};
use crate::cargo::beside;
use crate::setup::python::pinned_set;
use crate::setup::setup;

/// It runs one project on Celery's worker and on ours, and compares the outcomes.
const APP: &str = "hosted::frameworks::ci::a_django_project_stores_its_results_in_its_database";
/// kombu's transport depends on the versions of kombu, Celery and psycopg.
const POSTGRES: &str = "kombu_on_postgres::ci::";
/// The oldest set has no package for Django's tasks.
const DJANGO_TASKS: &str = "django_tasks::ci::the_guide_works";

/// Returns whether both sets have passed.
///
/// # Errors
/// When a set cannot be installed.
pub fn passes() -> Result<bool> {
    let (built, installed) = beside(build, setup);
    built.and(installed)?;
    let servers = SharedServers::start();
    let variables = Vec::from_iter(servers.variables());
    let with_servers = || {
        let mut app = rust("run", "ci")?;
        app.args([APP, POSTGRES]).envs(variables.iter().cloned()).env(BUILT, "1");
        anyhow::Ok(app)
    };
    let (first, mut second) = (with_servers()?, with_servers()?);
    second.arg(DJANGO_TASKS);
    let (oldest, newest) =
        beside(|| set_passes("oldest", "3.9", first), || set_passes("newest", "3.15", second));
    Ok(oldest? & newest?)
}

/// Runs the longer tests of kombu's transport for PostgreSQL with both sets.
///
/// # Errors
/// When a set cannot be installed.
pub fn postgres_passes() -> Result<bool> {
    let (built, installed) = beside(build, setup);
    built.and(installed)?;
    [("oldest", "3.9"), ("newest", "3.15")].iter().try_fold(true, |so_far, (set, version)| {
        let mut tests = rust("run", "long")?;
        tests.arg("kombu_on_postgres::versions::").env(BUILT, "1");
        Ok(so_far & tests.env("CELERIAC_TEST_PYTHON", pinned_set(set, version)?).status()?.success())
    })
}

/// Runs all tests of Django's tasks with Django 6.0 beside Wagtail, and with the newest Django.
///
/// # Errors
/// When a set cannot be installed.
pub fn django_passes() -> Result<bool> {
    let (built, installed) = beside(build, setup);
    built.and(installed)?;
    [("wagtail", "all"), ("newest", "default")].iter().try_fold(true, |so_far, (set, ignored)| {
        let mut tests = rust("run", "default")?;
        tests.args(["django_tasks::", "--run-ignored", ignored]).env(BUILT, "1");
        Ok(so_far & tests.env("CELERIAC_TEST_PYTHON", pinned_set(set, "3.15")?).status()?.success())
    })
}

fn set_passes(name: &str, version: &str, mut app: Command) -> Result<bool> {
    let python = pinned_set(name, version)?;
    let logs = workspace_root().join("target/test-logs");
    fs::create_dir_all(&logs)?;
    app.env("CELERIAC_TEST_PYTHON", &python);
    let run = |part: &str, suite: Command| {
        let log = logs.join(format!("{name}-{part}-{}", std::process::id()));
        let has_passed = passes_with_log(suite, &log);
        print!("The {part} with the {name} set, on Python {version}:\n{}", take(&log));
        has_passed
    };
    let (package, app) = beside(|| run("package", python_package(&python, "tests")), || run("app", app));
    Ok(package? & app?)
}
