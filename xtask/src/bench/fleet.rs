//! How long tasks wait in a cluster of four workers with two processes each.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, RabbitMq, TempDir};

use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{celery_of, chosen};
use super::workloads::catalog::{Contender, WORKERS_OF_APPS};
use crate::files::workspace_file;

const DEADLINE: Duration = Duration::from_secs(200);
pub const WORKERS: usize = 4;

pub fn fleet(options: &Options) -> Result<()> {
    let (celeriac, server) = (&chosen(options)?, &RabbitMq::start_plain());
    let row = |(scenario, first)| {
        Row::new(scenario, WORKERS_OF_APPS, move |contender| {
            round(server, &Python::find(), celeriac, *contender, scenario, first)
        })
    };
    run(options, [("mixed", WORKERS), ("scale-up", 1)].map(row).into())
}

/// So many workers start before the tasks are sent, and the others after that.
pub fn round(
    server: &RabbitMq,
    python: &Python,
    celeriac: &Path,
    contender: Contender,
    scenario: &str,
    first: usize,
) -> Result<Figures> {
    let program = (contender != Contender::Celery).then_some(celeriac);
    let (vhost, dir) = (server.vhost(), TempDir::new());
    dir.write("fleetapp.py", workspace_file("benches/fleet/fleetapp.py"));
    let start = |command: &mut Command| {
        Process::start(
            command.current_dir(dir.path()).env("CELERY_BROKER_URL", vhost.url()).envs(contender.delivery()),
        )
    };
    let workers = |numbers: std::ops::Range<usize>| {
        let options = ["-A", "fleetapp", "worker", "-l", "info", "-c", "2", "-n"];
        let workers: Vec<_> = numbers
            .map(|number| start(celery_of(python, program).args(options).arg(format!("w{number}@h"))))
            .collect();
        for worker in &workers {
            worker.wait_for_line(" ready.", DEADLINE);
        }
        workers
    };
    let _first = workers(0..first);
    let client = start(python.command().args(["fleetapp.py", scenario]));
    client.wait_for_line("sent", DEADLINE);
    let _others = workers(first..WORKERS);
    ensure!(client.wait(DEADLINE).success(), "the client failed:\n{}", client.log());
    let figures: Vec<f64> = serde_json::from_str(&fs::read_to_string(dir.path().join("figures"))?)?;
    Ok(["p95 wait, s", "ideal", "all done, s", "ideal"].into_iter().zip(figures).collect())
}
