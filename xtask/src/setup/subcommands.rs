//! Finds or installs the subcommands that do not come with cargo.

use std::process::Command;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use super::conda;
use super::packages::on_path;
use crate::cargo::{cargo, run};

/// `cargo nextest`.
///
/// # Errors
/// When it cannot be installed.
pub fn nextest() -> Result<Command> {
    subcommand("nextest", "0.9.132")
}

/// The program in `PATH` comes first. To compile one takes minutes, so conda-forge's build is used where there is a conda.
fn subcommand(name: &str, version: &str) -> Result<Command> {
    let package = format!("cargo-{name}");
    // nextest writes its reports to `target/nextest`, and conda refuses a folder that exists.
    let folder = workspace_root().join(format!("target/tools-{name}"));
    let program = on_path(&package).unwrap_or_else(|| folder.join("bin").join(&package));
    if !program.exists() && !conda::installs(&format!("{package}={version}"), &folder) {
        let install = ["install", &package, "--locked", "--debug", "--version", version, "--root"];
        run(cargo(install).arg(&folder).env("CARGO_PROFILE_DEV_DEBUG", "none"))?;
    }
    let mut command = celeriac_testkit::as_cargo(Command::new(program));
    command.arg(name);
    Ok(command)
}
