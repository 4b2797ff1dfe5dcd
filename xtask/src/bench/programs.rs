//! The programs that compete.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use celeriac_testkit::{FEATURES, Process, Python, Vhost, workspace_root};

use crate::cargo::{cargo, run};
use crate::setup::setup;

const DEADLINE: Duration = Duration::from_secs(60);

/// A worker, or what stands in for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// The example `hello`.
    Celeriac,
    /// rusty-celery 0.5.5.
    Rusty,
    /// A client of amqprs that only reads and acknowledges, on one thread.
    Bare,
    /// Python Celery, two prefork children.
    Celery,
    /// The example `hello`, sending events of its tasks.
    CeleriacEvents,
    /// Python Celery, sending events of its tasks.
    CeleryEvents,
}

impl Program {
    /// All by their names.
    pub const NAMED: [(&str, Self); 6] = [
        ("celeriac", Self::Celeriac),
        ("rusty-celery", Self::Rusty),
        ("bare", Self::Bare),
        ("celery", Self::Celery),
        ("celeriac -E", Self::CeleriacEvents),
        ("celery -E", Self::CeleryEvents),
    ];

    /// The programs with these names.
    pub fn select(names: &[String]) -> Result<Vec<Self>> {
        let find = |name: &String| match Self::NAMED.iter().find(|(known, _)| known == name) {
            Some((_, program)) => Ok(*program),
            None => bail!("no contender {name}: there are {}", Self::NAMED.map(|(name, _)| name).join(", ")),
        };
        names.iter().map(find).collect()
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        Self::NAMED.iter().find(|(_, program)| *program == self).map_or("", |(name, _)| name)
    }

    /// Builds it in release mode, or installs it.
    pub fn build(self) -> Result<()> {
        match self {
            Self::Celeriac | Self::CeleriacEvents => build_release(),
            Self::Rusty | Self::Bare => {
                let manifest =
                    ["--manifest-path", "benches/peers/Cargo.toml", "--target-dir", "target/peers"];
                run(cargo(["build", "--release"]).args(manifest))
            }
            Self::Celery | Self::CeleryEvents => setup().map(|_| ()),
        }
    }

    /// The command that drains the queue `celery` of the virtual host, 1,000 messages ahead.
    pub fn drain(self, vhost: &Vhost, port: u16) -> Command {
        let mut command = match self {
            Self::Rusty => Command::new(target("peers/release/rusty")),
            Self::Bare => Command::new(target("peers/release/bare")),
            _ => return self.worker(&vhost.url(), "warning"),
        };
        match self {
            Self::Bare => command.args([&port.to_string(), vhost.name()]),
            _ => command.arg(vhost.url()),
        };
        command
    }

    /// A worker of celeriac or Celery with its defaults, apart from the prefetch of 1,000.
    pub fn worker(self, url: &str, level: &str) -> Command {
        let mut command = if matches!(self, Self::Celery | Self::CeleryEvents) {
            let mut command = Python::find().command();
            command.args(["-m", "celery", "-A", "pyapp"]).args(options(level));
            command.args(["-c", "2", "--prefetch-multiplier", "500"]);
            command.env("BROKER", url).env("C_FORCE_ROOT", "1");
            command
        } else {
            native_by(&target("release/examples/hello"), url, level)
        };
        if matches!(self, Self::CeleriacEvents | Self::CeleryEvents) {
            command.arg("-E");
        }
        command
    }
}

/// A worker of tasks in Rust by this build of the example `hello`, 1,000 messages ahead.
pub fn native_by(hello: &Path, url: &str, level: &str) -> Command {
    let mut command = Command::new(hello);
    command.args(["-b", url]).args(options(level)).args(["-c", "8", "--prefetch-multiplier", "125"]);
    command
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

/// Builds the command, the example `hello` and the programs of `benches` in release mode, with all brokers as in the
/// wheels. Built apart, they would select different features, and each would compile the dependencies again.
pub fn build_release() -> Result<()> {
    let packages = ["celeriac", "celeriac-cli", "celeriac-chatter", "celeriac-load", "celeriac-state-load"];
    let mut build = cargo(["build", "--release", FEATURES, "--bins", "--example", "hello"]);
    run(build.args(packages.map(|name| format!("--package={name}"))))
}

/// Builds the command as `pip install` does, and returns its path.
pub fn build_as_pip() -> Result<PathBuf> {
    run(&mut cargo(["build", "--profile", "pip", "--package", "celeriac-cli", "--bin", "celeriac"]))?;
    let celeriac = target("pip/stripped/celeriac");
    std::fs::create_dir_all(target("pip/stripped"))?;
    run(Command::new("strip").arg("-o").arg(&celeriac).arg(target("pip/celeriac")))?;
    Ok(celeriac)
}

fn options(level: &str) -> [&str; 7] {
    ["worker", "-Q", "celery", "-n", "w1@%h", "-l", level]
}

fn target(path: &str) -> PathBuf {
    workspace_root().join("target").join(path)
}
