//! Checks that this version continues from what earlier ones have left in brokers and stores, and writes that data.
//!
//! `tests/stored/README.md` describes it.

mod build;
mod deployment;
mod files;
mod parts;

use std::env;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use celeriac_testkit::{BUILT, workspace_root};

use self::build::{HELLO, Version};
use self::deployment::in_parallel;
use crate::setup::setup;
use crate::test;

const USAGE: &str = "\
usage: cargo xtask stored                           continues from the data of each commit
       cargo xtask stored --write COMMIT [FOLDER]   has the programs of a commit write its data
FOLDER is the target/debug of that commit, with its examples; without it, they are built once, into target/stored.";

/// Checks the data, or writes it.
///
/// # Errors
/// When something no longer opens.
pub fn stored(args: &[&str]) -> Result<ExitCode> {
    match args {
        [] => {
            let version = Version { python: setup()?, programs: current()?, source: workspace_root().into() };
            in_parallel(&parts::commits()?, |commit| parts::check(commit, &version))?;
        }
        ["--write", commit, folder @ ..] => {
            let programs = match folder {
                [] => build::programs(commit)?,
                [folder] => PathBuf::from(folder).canonicalize()?,
                _ => bail!("{USAGE}"),
            };
            files::write(&programs.join(HELLO), &workspace_root().join("tests/stored/files").join(commit))?;
            parts::write(commit, &Version { programs, source: build::checkout(commit)?, python: setup()? })?;
        }
        ["--help"] => println!("{USAGE}"),
        _ => bail!("{USAGE}"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Builds the programs of this version, and returns their folder, which is that of xtask.
fn current() -> Result<PathBuf> {
    if env::var_os(BUILT).is_none() {
        test::build()?;
    }
    let xtask = env::current_exe().context("the path of xtask")?;
    Ok(xtask.parent().context("the folder of xtask")?.to_owned())
}
