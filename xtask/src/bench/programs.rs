//! The programs that compete, and how they are built.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use super::options::Options;
use crate::cargo::{cargo, run};
use crate::setup::setup;

/// The command, which runs Python apps.
pub const COMMAND: &str = "celeriac";
/// The program of `benches/chatter`, whose tasks are in Rust.
pub const RUST_WORKER: &str = "celeriac-chatter";

/// Celery and celeriac, as the argument of [`Launcher::celery`](crate::launcher::Launcher::celery).
pub fn both(celeriac: &Path) -> [(&'static str, Option<&Path>); 2] {
    [("Celery", None), ("celeriac", Some(celeriac))]
}

/// Installs Celery, and builds [`COMMAND`] or [`RUST_WORKER`] as `pip install` does. Returns its path.
pub fn build_as_pip(name: &str) -> Result<PathBuf> {
    setup()?;
    // With the command's package, both programs select the same features, and share their dependencies.
    let mut build = cargo(["build", "--profile=pip", "--package=celeriac-cli", "--bin", name]);
    run(build.args((name != COMMAND).then(|| format!("--package={name}"))))?;
    let (built, stripped) = (target("pip"), target("pip/stripped"));
    std::fs::create_dir_all(&stripped)?;
    run(Command::new("strip").arg("-o").arg(stripped.join(name)).arg(built.join(name)))?;
    Ok(stripped.join(name))
}

/// The build that `--program` names, or else that of [`build_as_pip`].
pub fn chosen(options: &Options, name: &str) -> Result<PathBuf> {
    chosen_by(options, "--program", name)
}

/// The same with another option.
pub fn chosen_by(options: &Options, option: &str, name: &str) -> Result<PathBuf> {
    let given: PathBuf = options.get(option)?;
    if given == Path::new("-") { build_as_pip(name) } else { Ok(given.canonicalize()?) }
}

pub fn target(path: &str) -> PathBuf {
    workspace_root().join("target").join(path)
}
