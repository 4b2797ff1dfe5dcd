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
    let tests = &["kombu_on_postgres::versions::"];
    each_passes("long", [("oldest", "3.9", tests), ("newest", "3.15", tests)])
}

/// Runs all tests of Django's tasks with Django 6.0 beside Wagtail, and with the newest Django.
///
/// # Errors
/// When a set cannot be installed.
pub fn django_passes() -> Result<bool> {
    let with_wagtail = &["django_tasks::", "--run-ignored", "all"];
    each_passes("default", [("wagtail", "3.15", with_wagtail), ("newest", "3.15", &["django_tasks::"])])
}

/// A run names a set, its version of Python, and the arguments for nextest. The second follows also after a failure.
fn each_passes(profile: &str, runs: [(&str, &str, &[&str]); 2]) -> Result<bool> {
    let (built, installed) = beside(build, setup);
    built.and(installed)?;
    runs.into_iter().try_fold(true, |so_far, (set, version, args)| {
        let mut tests = rust("run", profile)?;
        tests.args(args).env(BUILT, "1").env("CELERIAC_TEST_PYTHON", pinned_set(set, version)?);
        Ok(so_far & tests.status()?.success())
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
