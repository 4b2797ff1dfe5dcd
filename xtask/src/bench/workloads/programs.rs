//! The workers and their clients.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::catalog::{Contender, Workload};
use crate::bench::options::Options;
use crate::bench::programs::chosen;
use crate::setup::{setup, tools};

/// Where the contenders are installed.
pub struct Programs {
    pub python: PathBuf,
    /// The interpreter that has Taskiq and Dramatiq.
    pub peers: PathBuf,
    pub celeriac: PathBuf,
}

impl Programs {
    /// Builds celeriac as `pip install` does, and installs the others.
    pub fn install(options: &Options) -> Result<Self> {
        let celeriac = chosen(options)?;
        Ok(Programs {
            python: setup()?,
            peers: tools("peers", "benches/workloads/requirements.txt")?,
            celeriac,
        })
    }

    /// A worker. The peers have two processes, and otherwise their defaults.
    pub fn worker(&self, contender: Contender, workload: &Workload) -> Command {
        let celery = [&["-A", workload.app, "worker", "-l", workload.level], workload.options].concat();
        let (program, arguments) = match contender {
            Contender::Celery => (&self.python, [&["-m", "celery"], &celery[..]].concat()),
            Contender::Celeriac | Contender::Adaptive => (&self.celeriac, celery),
            Contender::Taskiq => {
                let options = ["--workers", "2", "--log-level", "WARNING"];
                (&self.peers, [&["-m", "taskiq", "worker", "taskiq_app:broker"][..], &options].concat())
            }
            Contender::Dramatiq => (&self.peers, vec!["-m", "dramatiq", "dramatiq_app", "--processes", "2"]),
        };
        let mut command = Command::new(program);
        command.args(arguments).env("CELERY_WORKER_EXECUTABLE", &self.python).envs(contender.delivery());
        command
    }

    /// The client that sends so many tasks.
    pub fn sender(&self, contender: Contender, workload: &Workload, count: u32) -> Command {
        let script = match contender {
            Contender::Celery | Contender::Celeriac | Contender::Adaptive => {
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
