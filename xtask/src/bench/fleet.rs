//! How long tasks wait in a cluster of four workers with two processes each.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::{Process, Python, RabbitMq};

use super::driver::Figures;
use super::workloads::catalog::Contender;
use crate::launcher::{Launcher, finish};

const DEADLINE: Duration = Duration::from_secs(200);
const WORKERS: usize = 4;

/// Sends tasks of 0.1 s and 12 s to workers that are ready.
pub fn waits(server: &RabbitMq, python: &Python, celeriac: &Path, contender: Contender) -> Result<Figures> {
    let program = (contender != Contender::Celery).then_some(celeriac);
    let vhost = server.vhost();
    let launcher = Launcher::as_in_tests(python)
        .with_file("benches/fleet/fleetapp.py")
        .env("CELERY_BROKER_URL", vhost.url())
        .envs(contender.delivery());
    let worker =
        |number| launcher.celery(program, &format!("-A fleetapp worker -l info -c 2 -n w{number}@h"));
    let workers: Vec<_> = (0..WORKERS).map(|number| Process::start(&worker(number))).collect();
    workers.iter().for_each(|worker| drop(worker.wait_for_line(" ready.", DEADLINE)));
    finish(&Process::start(&launcher.python("fleetapp.py")), DEADLINE)?;
    let figures: Vec<f64> = serde_json::from_slice(&fs::read(launcher.files.path().join("figures"))?)?;
    Ok(["p95 wait, s", "ideal", "all done, s", "ideal"].into_iter().zip(figures).collect())
}
