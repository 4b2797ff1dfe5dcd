//! Checks that programs, files and workers of the released versions work with this one.
//!
//! The program and the files are in `tests/released`. The long form also starts workers of two versions in one cluster.

mod api;
mod build;
mod cluster;
mod command_line;
mod deployment;
mod files;
mod schedulers;
mod stored;
mod version;

use std::env;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};
use celeriac_testkit::{BUILT, workspace_root};

use self::build::{COMMITS, HELLO, STORED, has_ledgers};
pub use self::build::{LATEST, command_of, optimized};
use self::deployment::in_parallel;
use crate::cargo::run;
use crate::setup::{setup, setup_for_releases};
use crate::test;

const USAGE: &str = "\
usage: cargo xtask released                               the program and the files of the released versions
       cargo xtask released --api                         every library crate, by cargo-semver-checks
       cargo xtask released --cluster [COMMIT [FOLDER]]   workers and schedulers of two versions on one broker
       cargo xtask released --files COMMIT [FOLDER]       writes the files of a version again
FOLDER is the target/debug of that commit, with its examples; without it, they are built once, into target/released.";

/// Runs one of the checks.
///
/// # Errors
/// When the workspace has the version of a release, and at the first thing that no longer works.
pub fn released(args: &[&str]) -> Result<ExitCode> {
    let programs = |commit: &str, folder: &[&str]| match folder {
        _ if !COMMITS.contains(&commit) => bail!("{USAGE}\nCOMMIT is one of {}.", COMMITS.join(", ")),
        [] => build::programs(commit),
        [folder] => Ok(PathBuf::from(folder).canonicalize()?),
        _ => bail!("{USAGE}"),
    };
    let cluster = |commit: &str, folder: &[&str]| {
        let (released, python, current) = (programs(commit, folder)?, setup_for_releases()?, current()?);
        println!("with {commit}:");
        if has_ledgers(commit) {
            schedulers::check(&released, &current, &python)?;
        }
        if build::has_recovery(commit) {
            cluster::check_limits(&released, &current, &python)?;
        }
        cluster::check(&released.join(HELLO), &current.join(HELLO), &python)
    };
    if !matches!(args, ["--help"] | ["--files", ..]) {
        version::check(env!("CARGO_PKG_VERSION"))?;
    }
    match args {
        [] => short_form()?,
        ["--api"] => api::check()?,
        ["--cluster"] => COMMITS.iter().try_for_each(|commit| cluster(commit, &[]))?,
        ["--cluster", commit, folder @ ..] => cluster(commit, folder)?,
        ["--files", commit, folder @ ..] => {
            let programs = programs(commit, folder)?;
            files::write(&programs.join(HELLO), &workspace_root().join("tests/released/files").join(commit))?;
            if has_ledgers(commit) {
                stored::write(commit, &programs, &setup_for_releases()?)?;
            }
        }
        ["--help"] => println!("{USAGE}"),
        _ => bail!("{USAGE}"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the program, which opens the files too, and its command line. Meanwhile it continues from the stored data.
fn short_form() -> Result<()> {
    let (python, current) = (setup()?, current()?);
    let program = current.join("celeriac-released");
    let mut names = vec!["program", "command line"];
    names.extend(STORED);
    in_parallel(&names, |name| match name {
        "program" => run(&mut Command::new(&program)),
        "command line" => command_line::check(&program),
        commit => stored::check(commit, &current, &python),
    })
}

/// Builds the programs of this version, and returns their folder, which is that of xtask.
fn current() -> Result<PathBuf> {
    if env::var_os(BUILT).is_none() {
        test::build()?;
    }
    let xtask = env::current_exe().context("the path of xtask")?;
    Ok(xtask.parent().context("the folder of xtask")?.to_owned())
}
