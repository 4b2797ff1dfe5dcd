//! Checks that programs, files and workers of the released versions work with this one.
//!
//! The program and the files are in `tests/released`. The long form also starts workers of two versions in one cluster.

mod api;
mod build;
mod cluster;
mod command_line;
mod files;

use std::env;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};
use celeriac_testkit::workspace_root;

use self::build::COMMITS;
use crate::cargo::run;
use crate::setup::setup;
use crate::test;

const USAGE: &str = "\
usage: cargo xtask released                               the program and the files of the released versions
       cargo xtask released --api                         every library crate, by cargo-semver-checks
       cargo xtask released --cluster [COMMIT [FOLDER]]   workers of two versions in one cluster, on RabbitMQ and on Redis
       cargo xtask released --files COMMIT [FOLDER]       writes the files of a version again
FOLDER has the example `hello` of that commit; without it, it is built into target/released.";

/// Runs one of the checks.
///
/// # Errors
/// At the first thing that no longer works.
pub fn released(args: &[&str]) -> Result<ExitCode> {
    let hello = |commit: &str, folder: &[&str]| match folder {
        _ if !COMMITS.contains(&commit) => bail!("{USAGE}\nCOMMIT is one of {}.", COMMITS.join(", ")),
        [] => build::hello(commit),
        [folder] => Ok(PathBuf::from(folder).join("hello").canonicalize()?),
        _ => bail!("{USAGE}"),
    };
    let cluster = |commit: &str, folder: &[&str]| {
        let (released, python) = (hello(commit, folder)?, setup()?);
        test::build()?;
        println!("with {commit}:");
        cluster::check(&released, &built("examples/hello")?, &python)
    };
    match args {
        [] => program()?,
        ["--api"] => api::check()?,
        ["--cluster"] => COMMITS.iter().try_for_each(|commit| cluster(commit, &[]))?,
        ["--cluster", commit, folder @ ..] => cluster(commit, folder)?,
        ["--files", commit, folder @ ..] => files::write(
            &hello(commit, folder)?,
            &workspace_root().join("tests/released/files").join(commit),
        )?,
        ["--help"] => println!("{USAGE}"),
        _ => bail!("{USAGE}"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the program, which opens the files too, and then its command line.
fn program() -> Result<()> {
    test::build()?;
    let program = built("celeriac-released")?;
    run(&mut Command::new(&program))?;
    command_line::check(&program)
}

/// A program of this version, which lies beside xtask.
fn built(name: &str) -> Result<PathBuf> {
    let xtask = env::current_exe().context("the path of xtask")?;
    Ok(xtask.parent().context("the folder of xtask")?.join(name))
}
