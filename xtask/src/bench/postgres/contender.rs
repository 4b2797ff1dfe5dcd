//! Who runs the tasks, and how its processes start.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::bench::options::Options;
use crate::bench::programs::{COMMAND, RUST_WORKER, chosen, chosen_by};
use crate::launcher::Launcher;
use crate::setup::{setup, tools};

/// Where all tasks find `tally.py`, seen from `benches/postgres`.
pub const TALLY_FOLDER: &str = "../workloads";

/// Each runs its tasks in two processes, acknowledges them at their end, and keeps a record. Numbers are those of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contender {
    Procrastinate,
    PgQueuer {
        batch: u32,
    },
    Awa {
        slots: u32,
    },
    /// celeriac with a Python app and its default delivery.
    Standard,
    /// The same with adaptive delivery.
    Adaptive,
    /// celeriac with tasks in Rust.
    Rust,
}

impl Contender {
    pub fn library(self) -> &'static str {
        match self {
            Self::Procrastinate => "procrastinate",
            Self::PgQueuer { .. } => "pgqueuer",
            Self::Awa { .. } => "awa",
            Self::Standard | Self::Adaptive | Self::Rust => "celeriac",
        }
    }

    pub fn is_celeriac(self) -> bool {
        self.library() == "celeriac"
    }
}

pub struct Programs {
    /// The interpreter that has Celery.
    pub python: PathBuf,
    pub celeriac: PathBuf,
    rust_worker: PathBuf,
    /// The interpreter that has the peers.
    peers: PathBuf,
}

impl Programs {
    /// Only what the Python app needs.
    pub fn new(options: &Options) -> Result<Self> {
        let (celeriac, python) = (chosen(options, COMMAND)?, setup()?);
        Ok(Programs { python, celeriac, rust_worker: PathBuf::new(), peers: PathBuf::new() })
    }

    /// With what the selected rows need.
    pub fn with_peers(options: &Options) -> Result<Self> {
        let mut programs = Self::new(options)?;
        if options.selects("rust") {
            programs.rust_worker = chosen_by(options, "--rust-program", RUST_WORKER)?;
        }
        if ["serial", "adaptive", "rust", "idle"].iter().any(|row| options.selects(row)) {
            programs.peers = tools("postgres-peers", "benches/postgres/requirements.txt")?;
        }
        Ok(programs)
    }

    /// Runs a command of `benches/postgres/contest.py`.
    pub fn script(&self, launcher: &Launcher, contender: Contender, line: &str) -> Command {
        let line = format!("with_{}.py {line}", contender.library());
        if contender.is_celeriac() { client(launcher, &line) } else { launcher.command(&self.peers, &line) }
    }

    pub fn workers(&self, launcher: &Launcher, contender: Contender, url: &str) -> Vec<Command> {
        let peers = |slots: u32| [0, 1].map(|_| self.script(launcher, contender, &format!("work {slots}")));
        let app = || launcher.command(&self.celeriac, "-A with_celeriac worker -c 2");
        let rust = |name| {
            let line = format!("-b {url} --result-backend {url} worker -c 100 -n {name} task_acks_late=true");
            launcher.command(&self.rust_worker, &line)
        };
        match contender {
            Contender::Procrastinate => peers(1).into(),
            Contender::PgQueuer { batch: slots } | Contender::Awa { slots } => peers(slots).into(),
            Contender::Standard => vec![app()],
            Contender::Adaptive => {
                let mut worker = app();
                worker.env("CELERIAC_DELIVERY", "adaptive");
                vec![worker]
            }
            Contender::Rust => ["one", "two"].map(rust).into(),
        }
    }
}

/// A script that imports the package of the workspace. Workers have their own.
pub fn client(launcher: &Launcher, line: &str) -> Command {
    let mut command = launcher.python(line);
    command.env("PYTHONPATH", format!("{TALLY_FOLDER}:../../python"));
    command
}
