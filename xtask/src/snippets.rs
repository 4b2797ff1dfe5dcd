//! Runs the snippets of the manual. The Python package `xtask.docs` finds them.

use std::process::Command;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use crate::cargo::run;
use crate::setup::setup;
use crate::test::build;

/// Runs them with the programs and the Python of the tests.
///
/// # Errors
/// When a snippet fails.
pub fn snippets() -> Result<()> {
    let python = setup()?;
    build()?;
    run(Command::new(python)
        .args(["-m", "xtask.docs", "--run", "target/debug"])
        .current_dir(workspace_root()))
}
