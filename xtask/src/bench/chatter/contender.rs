//! Whose workers compete, and how they are started.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::Python;

use crate::bench::options::Options;
use crate::bench::programs::{COMMAND, RUST_WORKER, build_as_pip, target};
use crate::launcher::Launcher;

/// Whose fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contender {
    /// This build with its defaults.
    This,
    /// This build, with heartbeats in a stream.
    Stream,
    /// This build, with Celery's gossip.
    Classic,
    /// This build, with the Python app of Celery's workers.
    Python,
    /// This build, with a Python app that signs its messages.
    Signed,
    Celery,
}

impl Contender {
    pub fn parse(name: &str) -> Result<Self> {
        let all = [Self::This, Self::Stream, Self::Classic, Self::Python, Self::Signed, Self::Celery];
        let found = all.into_iter().find(|one| one.name() == name);
        found.with_context(|| format!("{name} is not one of {}", all.map(Self::name).join(", ")))
    }

    /// Its name in tables and in the data.
    pub fn name(self) -> &'static str {
        match self {
            Self::This => "this",
            Self::Stream => "stream",
            Self::Classic => "classic",
            Self::Python => "python",
            Self::Signed => "signed",
            Self::Celery => "celery",
        }
    }

    pub fn has_leader(self) -> bool {
        matches!(self, Self::This | Self::Stream | Self::Python)
    }

    /// Whether its workers log what they know when they get SIGUSR2.
    pub fn has_witness(self) -> bool {
        !matches!(self, Self::Python | Self::Signed | Self::Celery)
    }

    /// Whether its failure fails the benchmark. Celery is only there for comparison.
    pub fn is_judged(self) -> bool {
        self != Self::Celery
    }
}

/// The folder with the programs `celeriac` and `celeriac-chatter`.
#[derive(Debug)]
pub struct Programs {
    this: PathBuf,
}

impl Programs {
    /// Builds what these contenders need, unless an option names its folder.
    pub fn new(options: &Options, contenders: &[Contender]) -> Result<Self> {
        let this = match options.get::<String>("--this")?.as_str() {
            _ if !contenders.iter().any(|one| one.is_judged()) => PathBuf::new(),
            "-" => build_as_pip(COMMAND).and_then(|_| build_as_pip(RUST_WORKER)).map(|_| target("pip"))?,
            given => fs::canonicalize(given).with_context(|| format!("--this {given}"))?,
        };
        Ok(Self { this })
    }

    /// The command `celeriac`, which runs Python apps.
    pub fn command(&self) -> Result<PathBuf> {
        self.find(COMMAND)
    }

    /// A worker that runs one task at a time, and otherwise has its defaults. `keys` is the folder of the signing key.
    pub fn worker(&self, contender: Contender, url: &str, keys: &Path) -> Result<Command> {
        let launcher = Launcher::as_in_tests(&Python::find()).in_folder("benches/chatter");
        let launcher = launcher.env("BROKER", url).env("KEYS", keys).env("TZ", "UTC");
        let mut command = match contender {
            Contender::Celery => launcher.celery(None, "-A pyapp worker -P solo -l info"),
            Contender::Python => launcher.command(self.command()?, "-A pyapp worker -P solo -l info"),
            Contender::Signed => launcher.command(self.command()?, "-A signedapp worker -P solo -l info"),
            _ => launcher.command(self.find(RUST_WORKER)?, &format!("-b {url} worker -c 1 -l info")),
        };
        if matches!(contender, Contender::Stream | Contender::Classic) {
            command.args(["--gossip", contender.name()]);
        }
        Ok(command)
    }

    fn find(&self, name: &str) -> Result<PathBuf> {
        let program = self.this.join(name);
        ensure!(program.exists(), "{} does not exist", program.display());
        Ok(program)
    }
}
