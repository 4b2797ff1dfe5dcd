//! What must hold before a release, besides the tests and the wheels. Nothing is published.

use std::process::Command;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use crate::cargo::{cargo, run, succeeds};
use crate::setup::tools;

/// Packages every crate, compiles each from its package, and builds the API documentation as docs.rs does.
///
/// # Errors
/// At the first step that fails.
pub fn package() -> Result<()> {
    run(&mut cargo(["package", "--workspace", "--locked", "--allow-dirty"]))?;
    run(cargo(["doc", "--workspace", "--all-features", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings"))
}

/// Compares the dependencies with the RustSec database.
///
/// # Errors
/// When one has an advisory or is yanked, or the database cannot be fetched.
pub fn advisories() -> Result<()> {
    let deny = tools("lint", "xtask/requirements.txt")?.with_file_name("cargo-deny");
    run(Command::new(deny).args(["check", "advisories"]).current_dir(workspace_root()))
}

/// Checks `.github/workflows`.
///
/// # Errors
/// When actionlint finds something.
pub fn workflows() -> Result<()> {
    if !succeeds(Command::new("actionlint").arg("-version")) {
        eprintln!("workflows: skipped, because actionlint is not installed");
        return Ok(());
    }
    run(Command::new("actionlint").current_dir(workspace_root()))
}
