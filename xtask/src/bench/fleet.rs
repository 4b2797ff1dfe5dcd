//! How long tasks wait in a cluster of four workers with two processes each.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, RabbitMq, TempDir};

use super::driver::Figures;
use super::programs::celery_of;
use super::workloads::catalog::Contender;
use crate::files::workspace_file;

const DEADLINE: Duration = Duration::from_secs(200);
const WORKERS: usize = 4;

/// Sends tasks of 0.1 s and 12 s to workers that are ready.
pub fn waits(server: &RabbitMq, python: &Python, celeriac: &Path, contender: Contender) -> Result<Figures> {
    let program = (contender != Contender::Celery).then_some(celeriac);
    let (vhost, dir) = (server.vhost(), TempDir::new());
    dir.write("fleetapp.py", workspace_file("benches/fleet/fleetapp.py"));
    let start = |command: &mut Command| {
        Process::start(
            command.current_dir(dir.path()).env("CELERY_BROKER_URL", vhost.url()).envs(contender.delivery()),
        )
    };
    let options = ["-A", "fleetapp", "worker", "-l", "info", "-c", "2", "-n"];
    let workers: Vec<_> = (0..WORKERS)
        .map(|number| start(celery_of(python, program).args(options).arg(format!("w{number}@h"))))
        .collect();
    for worker in &workers {
        worker.wait_for_line(" ready.", DEADLINE);
    }
    let client = start(python.command().arg("fleetapp.py"));
    ensure!(client.wait(DEADLINE).success(), "the client failed:\n{}", client.log());
    let figures: Vec<f64> = serde_json::from_str(&fs::read_to_string(dir.path().join("figures"))?)?;
    Ok(["p95 wait, s", "ideal", "all done, s", "ideal"].into_iter().zip(figures).collect())
}
