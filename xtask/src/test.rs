//! Runs the tests of a tier, or those that a name selects. `CONTRIBUTING.md` describes the tiers.

mod build;
mod quick;
mod suites;
mod versions;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use celeriac_testkit::WITH_CLOUDS;

pub use self::build::{build, build_command, build_with_clouds};
pub use self::quick::LATER;
use crate::cargo::cargo;
use crate::setup::setup;

const USAGE: &str = "\
usage: cargo xtask test            the tier quick, which needs no server
       cargo xtask test --ci       the tier ci, on RabbitMQ, Redis and PostgreSQL
       cargo xtask test --long     the tier long, without the cloud brokers and the doc tests
       cargo xtask test --clouds   the tests of SQS and Pub/Sub
       cargo xtask test --doc      the doc tests
       cargo xtask test --versions the Python package and one app, with the oldest and the newest Python and Celery
       cargo xtask test --versions --long   the longer tests of kombu's transport for PostgreSQL with these
       cargo xtask test --django   Django's tasks on Django 6.0 with Wagtail, and on the newest Django
       cargo xtask test --all      all of these
       cargo xtask test --python   the tests of the Python package, of each tier
       cargo xtask test [--ci | --long | --clouds] [NAME...] [-E 'package(celeriac-redis)'] [OPTION...]
                                   the Rust tests whose names contain a NAME; the options are those of `cargo nextest run`";

/// Runs the tests that the arguments select.
///
/// # Errors
/// When the tests could not be started, or a name selects none.
pub fn test(args: &[&str]) -> Result<ExitCode> {
    test_with(args, &[])
}

/// The same with further variables for the tests that nextest runs.
///
/// # Errors
/// As [`test()`].
pub fn test_with(args: &[&str], variables: &[(&str, PathBuf)]) -> Result<ExitCode> {
    if args == ["--help"] {
        println!("{USAGE}");
        return Ok(ExitCode::SUCCESS);
    }
    Ok(if passes(args, variables)? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn passes(args: &[&str], variables: &[(&str, PathBuf)]) -> Result<bool> {
    match args {
        [] => quick::passes(),
        [tier @ ("--ci" | "--long" | "--clouds"), args @ ..] => suites::passes(&tier[2..], args, variables),
        ["--doc"] => {
            Ok(cargo(["test", "--doc", "--no-fail-fast", "--quiet"]).args(WITH_CLOUDS).status()?.success())
        }
        ["--versions"] => versions::passes(),
        ["--versions", "--long"] => versions::postgres_passes(),
        ["--django"] => versions::django_passes(),
        ["--all"] => {
            let parts = [
                &[][..],
                &["--ci"],
                &["--versions"],
                &["--versions", "--long"],
                &["--django"],
                &["--long"],
                &["--clouds"],
                &["--doc"],
            ];
            parts.iter().try_fold(true, |so_far, part| Ok(so_far & passes(part, variables)?))
        }
        ["--python"] => {
            let python = setup()?;
            ["tests", "tests/long"].iter().try_fold(true, |so_far, folder| {
                Ok(so_far & suites::python_package(&python, folder).status()?.success())
            })
        }
        _ => suites::passes("default", args, variables),
    }
}
