//! Finds or installs nextest, which runs the tests in Rust.

use std::process::Command;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use super::packages::on_path;
use crate::cargo::{cargo, run, succeeds};

const VERSION: &str = "0.9.132";

/// `cargo nextest`. To compile it takes minutes, so conda-forge's build is used where there is a conda.
///
/// # Errors
/// When it cannot be installed.
pub fn nextest() -> Result<Command> {
    // nextest writes its reports to `target/nextest`, and conda refuses a folder that exists.
    let folder = workspace_root().join("target/tools-nextest");
    let program = on_path("cargo-nextest").unwrap_or_else(|| folder.join("bin/cargo-nextest"));
    if !program.exists() {
        let package = format!("cargo-nextest={VERSION}");
        let create =
            ["create", "--yes", "--override-channels", "--channel=conda-forge", &package, "--prefix"];
        let mut condas = ["micromamba", "mamba", "conda"].into_iter().filter_map(on_path);
        if !condas.any(|conda| succeeds(Command::new(conda).args(create).arg(&folder))) {
            let install = ["install", "cargo-nextest", "--locked", "--debug", "--version", VERSION, "--root"];
            run(cargo(install).arg(&folder))?;
        }
    }
    let mut command = celeriac_testkit::as_cargo(Command::new(program));
    command.arg("nextest");
    Ok(command)
}
