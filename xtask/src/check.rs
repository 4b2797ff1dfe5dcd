//! What can be said of the code without running it.

mod python;
mod tool;

use std::process::Command;

use anyhow::{Context, Result};
use celeriac_testkit::FEATURES;

use self::tool::tool;
use crate::cargo::{cargo, run, succeeds};
use crate::lint::lint;

/// Checks formatting, clippy, documentation, [`lint`], Python and licences.
///
/// # Errors
/// At the first that fails.
pub fn check() -> Result<()> {
    for (program, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        if !succeeds(&mut cargo([program, "--version"])) {
            let mut rustup = Command::new("rustup");
            run(rustup.args(["component", "add", component])).context("install it beside cargo")?;
        }
    }
    run(&mut cargo(["fmt", "--all", "--", "--check"]))?;
    lint()?;
    python::python()?;
    run(tool("python")?.args(["-m", "xtask.docs"]))?;
    run(&mut cargo(["clippy", "--workspace", FEATURES, "--all-targets", "--quiet", "--", "-D", "warnings"]))?;
    let mut doc = cargo(["doc", "--workspace", FEATURES, "--no-deps", "--quiet"]);
    run(doc.env("RUSTDOCFLAGS", "-D warnings"))?;
    deny()
}

/// Checks licences, sources and duplicates.
fn deny() -> Result<()> {
    run(tool("cargo-deny")?.args(["check", "--hide-inclusion-graph", "licenses", "bans", "sources"]))
}
