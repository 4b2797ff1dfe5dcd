//! The programs that compete, and how they are built.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, workspace_root};

use super::options::Options;
use crate::cargo::{cargo, run};
use crate::setup::setup;

const DEADLINE: Duration = Duration::from_secs(60);

/// The command, which runs Python apps.
pub const COMMAND: &str = "celeriac";
/// The program of `benches/chatter`, whose tasks are in Rust.
pub const RUST_WORKER: &str = "celeriac-chatter";

/// This build of the command `celeriac`, or else `celery`. Both have the Python of the tests, and find their app.
pub fn celery(celeriac: Option<&Path>) -> Command {
    celery_of(&Python::find(), celeriac)
}

/// The same with another Python.
pub fn celery_of(python: &Python, celeriac: Option<&Path>) -> Command {
    let mut python = python.command();
    python.env("C_FORCE_ROOT", "1");
    let Some(celeriac) = celeriac else {
        python.args(["-m", "celery"]);
        return python;
    };
    let mut command = Command::new(celeriac);
    command.arg("--python").arg(python.get_program());
    command.envs(python.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}

/// Celery and celeriac, as the argument of [`celery`].
pub fn both(celeriac: &Path) -> [(&'static str, Option<&Path>); 2] {
    [("Celery", None), ("celeriac", Some(celeriac))]
}

/// Starts a worker. Returns it with the seconds until its line `ready.`.
pub fn start_until_ready(worker: &Command) -> Result<(Process, f64)> {
    let begun = Instant::now();
    let process = Process::start(worker);
    while !process.log().contains(" ready.") {
        ensure!(process.exit_status().is_none(), "{worker:?} ended:\n{}", process.log());
        ensure!(begun.elapsed() < DEADLINE, "{worker:?} is not ready:\n{}", process.log());
        thread::sleep(Duration::from_millis(1));
    }
    Ok((process, begun.elapsed().as_secs_f64()))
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
    let given: PathBuf = options.get("--program")?;
    if given == Path::new("-") { build_as_pip(name) } else { Ok(given.canonicalize()?) }
}

pub fn target(path: &str) -> PathBuf {
    workspace_root().join("target").join(path)
}
