//! The workers and their clients.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::catalog::{Contender, Workload};
use crate::bench::options::Options;
use crate::bench::programs::{COMMAND, chosen};
use crate::setup::{setup, tools};

const TASKIQ: &str = "-m taskiq worker taskiq_app:broker --workers 2 --log-level WARNING";
const DRAMATIQ: &str = "-m dramatiq dramatiq_app --processes 2";

/// Where the contenders are installed.
pub struct Programs {
    /// The interpreter that has the newest Celery.
    pub python: PathBuf,
    /// The interpreter that has Taskiq and Dramatiq.
    pub peers: PathBuf,
    pub celeriac: PathBuf,
    /// Another build of celeriac, for a paired run.
    pub earlier: Option<PathBuf>,
}

impl Programs {
    /// Builds celeriac as `pip install` does, and installs the others.
    pub fn install(options: &Options) -> Result<Self> {
        let celeriac = chosen(options, COMMAND)?;
        let python = setup()?;
        let earlier = options.get::<PathBuf>("--earlier").ok().filter(|path| path != Path::new("-"));
        Ok(Programs {
            python,
            earlier: earlier.map(|path| path.canonicalize()).transpose()?,
            peers: tools("peers", "benches/workloads/requirements.txt")?,
            celeriac,
        })
    }

    /// A worker. The peers have two processes.
    pub fn worker(&self, contender: Contender, workload: &Workload) -> Command {
        let celery = [&["-A", workload.app, "worker", "-l", workload.level], workload.options].concat();
        let serial = |option| workload.has_serial_peers.then_some([option, "1"]).into_iter().flatten();
        let (program, arguments) = match contender {
            Contender::Celery => (&self.python, [&["-m", "celery"], &celery[..]].concat()),
            Contender::Celeriac | Contender::Adaptive => (&self.celeriac, celery),
            Contender::Earlier => (self.earlier.as_ref().unwrap_or(&self.celeriac), celery),
            Contender::Taskiq => {
                (&self.peers, TASKIQ.split(' ').chain(serial("--max-async-tasks")).collect())
            }
            Contender::Dramatiq => (&self.peers, DRAMATIQ.split(' ').chain(serial("--threads")).collect()),
        };
        let mut command = Command::new(program);
        command.args(arguments).env("CELERY_WORKER_EXECUTABLE", &self.python).envs(contender.delivery());
        // Dramatiq's default for 8 threads. With that for one, it would mostly sleep.
        command.env("dramatiq_queue_prefetch", "16");
        command
    }

    /// The client that sends so many tasks.
    pub fn sender(&self, contender: Contender, workload: &Workload, count: u32) -> Command {
        let script = match contender {
            Contender::Celery | Contender::Celeriac | Contender::Adaptive | Contender::Earlier => {
                return self.client(&["send", workload.shape, &count.to_string()]);
            }
            Contender::Taskiq => "taskiq_app.py",
            Contender::Dramatiq => "dramatiq_app.py",
        };
        let mut command = Command::new(&self.peers);
        command.args([script, &count.to_string()]);
        command
    }

    /// The client of the Celery app.
    pub fn client(&self, arguments: &[&str]) -> Command {
        self.script("celery_client.py", arguments)
    }

    pub fn script(&self, file: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.python);
        command.arg(file).args(arguments);
        command
    }
}
