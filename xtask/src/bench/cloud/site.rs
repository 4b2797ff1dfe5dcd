//! The app in a folder, with its sender and its workers.

use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, Signal, TempDir};

use crate::bench::programs::celery;
use crate::cloud::Cloud;
use crate::runs::Runs;

const PATIENCE: Duration = Duration::from_secs(300);

pub struct Site<'a> {
    cloud: &'a Cloud,
    port: u16,
    files: TempDir,
    pub runs: Runs,
}

impl<'a> Site<'a> {
    /// Its processes reach the broker by `port`.
    pub fn new(cloud: &'a Cloud, port: u16) -> Self {
        let files = TempDir::new();
        files.write("app.py", include_str!("counting_app.py"));
        Site { cloud, port, runs: Runs(files.path().join("runs")), files }
    }

    /// Starts to send tasks. The sender pauses while more than `backlog` have not run.
    pub fn sender(&self, count: usize, backlog: usize) -> Process {
        self.start(Python::find().command().args(["app.py", &count.to_string(), &backlog.to_string()]))
    }

    /// Starts a worker with two processes: this build of celeriac, or else Celery.
    pub fn worker(&self, celeriac: Option<&Path>, options: &[&str]) -> Process {
        self.start(celery(celeriac).args(["-A", "app", "worker", "-c", "2"]).args(options))
    }

    /// Waits until so many tasks have run, and returns the actual number.
    pub fn wait_for_runs(&self, wanted: usize, worker: &Process) -> Result<usize> {
        let (mut count, mut since) = (0, Instant::now());
        while count < wanted {
            let is_working = since.elapsed() < PATIENCE && worker.exit_status().is_none();
            ensure!(is_working, "only {count} tasks have run:\n{}", worker.log());
            sleep(Duration::from_millis(2));
            if self.runs.count() > count {
                (count, since) = (self.runs.count(), Instant::now());
            }
        }
        Ok(count)
    }

    fn start(&self, command: &mut Command) -> Process {
        command.env("BROKER", self.cloud.url(self.port)).envs(self.cloud.env(self.port));
        Process::start(command.current_dir(self.files.path()))
    }
}

/// Waits until a process has succeeded.
pub fn finish(process: &Process) -> Result<()> {
    ensure!(process.wait(PATIENCE).success(), "{}", process.log());
    Ok(())
}

/// Shuts a worker down, so that it leaves no lease and no request behind.
pub fn stop(worker: &Process) -> Result<()> {
    worker.signal(Signal::TERM);
    finish(worker)
}
