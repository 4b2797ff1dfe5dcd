//! The debug builds that tests run.

use std::process::Command;

use anyhow::Result;
use celeriac_testkit::{WITH_CLOUDS, WITHOUT_CLOUDS};

use crate::cargo::{cargo, run};

const TARGETS: [&str; 3] = ["--bin=celeriac", "--examples", "--tests"];

/// The command of [`build`].
pub fn build_command() -> Command {
    cargo([&["build"], WITHOUT_CLOUDS, &TARGETS].concat())
}

/// Builds the programs and the tests, without the cloud brokers.
///
/// # Errors
/// When something does not compile.
pub fn build() -> Result<()> {
    run(&mut build_command())
}

/// The same with the cloud brokers. These programs replace the others until the next [`build`].
///
/// # Errors
/// When something does not compile.
pub fn build_with_clouds() -> Result<()> {
    run(&mut cargo([&["build"], WITH_CLOUDS, &TARGETS].concat()))
}
