//! The tier `quick`. It needs no server, no nextest and no rights, so plain `cargo test` runs it.

use std::process::Command;

use anyhow::{Context, Result};
use celeriac_testkit::{BUILT, QUICK, TempDir, WITHOUT_CLOUDS};

use crate::cargo::{beside, cargo, run};
use crate::setup::{celery, interpreter};

/// The modules that put their tests into a later tier. `.config/nextest.toml` selects them.
pub const LATER: [&str; 3] = ["ci", "long", "clouds"];

/// Installs Celery while it builds, and then runs the tests. Returns whether they have passed.
///
/// # Errors
/// When they could not be started.
pub fn passes() -> Result<bool> {
    // Without a Python, the build would be in vain.
    interpreter()?;
    let (built, python) = beside(build, celery);
    built?;
    // Workers leave files for their successors in the temporary folder.
    let temporary = TempDir::new();
    let mut tests = tests();
    tests.args(["--no-fail-fast", "--", "--quiet", "--test-threads=4"]);
    tests.args(LATER.map(|module| format!("--skip={module}::")));
    tests
        .env("CELERIAC_TEST_PYTHON", python?)
        .env(BUILT, "1")
        .env(QUICK, "1")
        .env("TMPDIR", temporary.path());
    let have_passed = tests.status().context("cannot start the tests")?.success();
    if have_passed {
        println!(
            "The quick tests have passed. `.ci/run` and `cargo xtask verify` run those on real servers."
        );
    } else {
        eprintln!("kept {}", temporary.keep().display());
    }
    Ok(have_passed)
}

fn build() -> Result<()> {
    run(tests().arg("--no-run"))?;
    run(cargo(["build", "--bin=celeriac", "--example=hello"]).args(WITHOUT_CLOUDS))
}

fn tests() -> Command {
    cargo([&["test"], WITHOUT_CLOUDS, &["--lib", "--bins", "--test=quick"]].concat())
}
