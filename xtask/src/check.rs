//! What can be said of the code without running it.

mod python;
mod tool;

use std::process::Command;

use anyhow::{Context, Result};
use celeriac_testkit::WITH_CLOUDS;

use self::tool::tool;
use crate::cargo::{beside, cargo, run, succeeds};
use crate::lint::lint;

/// Checks formatting, clippy, the manual, [`lint`], Python and licences.
///
/// # Errors
/// When one of them fails.
pub fn check() -> Result<()> {
    for (program, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        if !succeeds(&mut cargo([program, "--version"])) {
            let mut rustup = Command::new("rustup");
            run(rustup.args(["component", "add", component])).context("install it beside cargo")?;
        }
    }
    run(&mut cargo(["fmt", "--all", "--", "--check"]))?;
    lint()?;
    let mut clippy = cargo(["clippy", "--all-targets", "--quiet"]);
    clippy.args(WITH_CLOUDS).args(["--", "-D", "warnings"]);
    let (clippy, others) = beside(
        || run(&mut clippy),
        || {
            python::python()?;
            run(tool("python")?.args(["-m", "xtask.docs"]))?;
            deny()
        },
    );
    clippy.and(others)
}

/// Builds the API documentation.
///
/// # Errors
/// When rustdoc warns.
pub fn rustdoc() -> Result<()> {
    run(cargo(["doc", "--no-deps", "--quiet"]).args(WITH_CLOUDS).env("RUSTDOCFLAGS", "-D warnings"))
}

/// Checks licences, sources and duplicates.
fn deny() -> Result<()> {
    run(tool("cargo-deny")?.args(["check", "--hide-inclusion-graph", "licenses", "bans", "sources"]))
}
