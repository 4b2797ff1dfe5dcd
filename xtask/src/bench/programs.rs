//! The programs that compete, and how they are built.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use celeriac_testkit::{FEATURES, Process, Python, workspace_root};

use super::options::Options;
use crate::broker::Broker;
use crate::cargo::{cargo, run};
use crate::setup::setup;

const DEADLINE: Duration = Duration::from_secs(60);

/// What takes the messages of `tasks.noop` and `tasks.ping`.
#[derive(Clone, Debug)]
pub enum Worker {
    /// `benches/hosted/benchapp.py` with two children: in this build of celeriac, or else in Celery.
    Python(Option<PathBuf>),
    /// This build of the example `hello`, 1,000 messages ahead.
    Rust(PathBuf),
    /// rusty-celery 0.5.5.
    Rusty,
    /// A client of amqprs that only reads and acknowledges, on one thread.
    Bare,
}

impl Worker {
    pub const CELERY: Self = Worker::Python(None);

    pub fn python() -> Self {
        Worker::Python(Some(target("release/celeriac")))
    }

    pub fn rust() -> Self {
        Worker::Rust(target("release/examples/hello"))
    }

    /// Its command. The peers in Rust take no `options`.
    pub fn on(&self, broker: &Broker, options: &[&str]) -> Command {
        let (url, port) = (broker.url(broker.port()), broker.port().to_string());
        let common = ["worker", "-Q", "celery", "-n", "w1@%h", "-l", "warning"];
        let (mut command, arguments) = match self {
            Worker::Python(program) => (
                celery(program.as_deref()),
                [&["-A", "benchapp"][..], &common, &["-c", "2"], options].concat(),
            ),
            Worker::Rust(hello) => {
                let ahead = ["-c", "8", "--prefetch-multiplier", "125"];
                (Command::new(hello), [&["-b", &url][..], &common, &ahead, options].concat())
            }
            Worker::Rusty => (Command::new(target("peers/release/rusty")), vec![&*url]),
            Worker::Bare => (Command::new(target("peers/release/bare")), vec![&*port, "/"]),
        };
        command
            .args(arguments)
            .env("BROKER", &url)
            .env("PYTHONPATH", workspace_root().join("benches/hosted"));
        command
    }
}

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

/// Installs Celery, and builds the command, the example `hello` and the programs of `benches` as for the wheels. Built
/// apart, they would select different features, and each would compile the dependencies again. Returns the command.
pub fn build_release() -> Result<PathBuf> {
    setup()?;
    let packages = ["celeriac", "celeriac-cli", "celeriac-load", "celeriac-state-load"];
    let mut build = cargo(["build", "--release", FEATURES, "--bins", "--example", "hello"]);
    run(build.args(packages.map(|name| format!("--package={name}"))))?;
    Ok(target("release/celeriac"))
}

/// Builds [`Worker::Rusty`] and [`Worker::Bare`].
pub fn build_peers() -> Result<()> {
    let manifest = ["--manifest-path", "benches/peers/Cargo.toml", "--target-dir", "target/peers"];
    run(cargo(["build", "--release"]).args(manifest))
}

/// Installs Celery, and builds the command as `pip install` does. Returns its path.
pub fn build_as_pip() -> Result<PathBuf> {
    setup()?;
    run(&mut cargo(["build", "--profile", "pip", "--package", "celeriac-cli", "--bin", "celeriac"]))?;
    let celeriac = target("pip/stripped/celeriac");
    std::fs::create_dir_all(target("pip/stripped"))?;
    run(Command::new("strip").arg("-o").arg(&celeriac).arg(target("pip/celeriac")))?;
    Ok(celeriac)
}

/// Builds the worker of the idle clusters with the command's features, so that they share their dependencies.
pub fn build_chatter() -> Result<()> {
    let packages = ["--package=celeriac-cli", "--package=celeriac-chatter"];
    run(cargo(["build", "--profile", "pip", "--bin", "celeriac-chatter"]).args(packages))
}

/// The build that `--program` names, or else that of [`build_as_pip`].
pub fn chosen(options: &Options) -> Result<PathBuf> {
    let given: PathBuf = options.get("--program")?;
    if given == Path::new("-") { build_as_pip() } else { Ok(given.canonicalize()?) }
}

pub fn target(path: &str) -> PathBuf {
    workspace_root().join("target").join(path)
}
