//! The package `benches/library`, whose features choose library and broker.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use celeriac_testkit::{Process, Redis, workspace_root};

use crate::cargo::{cargo, run};
use crate::launcher;

const TARGET: &str = "target/library";
const DEADLINE: Duration = Duration::from_secs(600);

/// A library for background tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    Apalis,
    Celeriac,
}

impl Library {
    /// Its name in features and programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Apalis => "apalis",
            Self::Celeriac => "celeriac",
        }
    }
}

/// A broker that both libraries have.
#[derive(Clone, Copy, Debug)]
pub enum Broker {
    Redis,
    Sqlite,
}

impl Broker {
    pub const ALL: [Self; 2] = [Self::Redis, Self::Sqlite];

    /// Its name in features and options.
    pub fn name(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Sqlite => "sqlite",
        }
    }
}

/// A subcommand of cargo for the package.
pub fn cargo_for(subcommand: &str) -> Command {
    cargo([subcommand, "--manifest-path", "benches/library/Cargo.toml"])
}

/// Builds all programs in release mode, together, so that they share their dependencies.
pub fn build_release() -> Result<()> {
    run(cargo_for("build").args(["--release", "--all-features", "--target-dir", TARGET]))
}

/// A program that [`build_release`] has built.
pub fn program(name: &str) -> Command {
    Command::new(workspace_root().join(TARGET).join("release").join(name))
}

/// Runs a program to its end, and returns what it printed.
pub fn finish(command: &Command) -> Result<String> {
    launcher::finish(&Process::start(command), DEADLINE).with_context(|| format!("{command:?}"))
}

/// A server without the log of commands, which is also off in Redis's default configuration.
pub fn redis() -> Redis {
    Redis::start_with(&["--appendonly", "no"])
}
