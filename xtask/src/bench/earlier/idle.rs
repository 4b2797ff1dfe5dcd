//! Workers that have nothing to do.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use celeriac_testkit::{Process, RabbitMq};

use crate::bench::cpu;
use crate::bench::programs::start_until_ready;

const DEADLINE: Duration = Duration::from_secs(120);
/// The traffic of a cluster's start is over after this time.
const SETTLE: Duration = Duration::from_secs(15);
const COUNTED: Duration = Duration::from_secs(20);

/// Milliseconds until a worker is ready, and the memory of all its processes then (PSS, MiB).
pub fn start(worker: &Command) -> Result<[f64; 2]> {
    let (process, seconds) = start_until_ready(worker)?;
    Ok([seconds * 1e3, cpu::proportional_together(process.id())])
}

/// The messages that a cluster of workers receives a second, and its use of one core in percent.
pub fn cluster(hello: &Path, size: usize) -> [f64; 2] {
    let server = RabbitMq::start_counted();
    let start = |number| {
        let options =
            ["-b", &server.url(), "worker", "-c", "1", "-l", "info", "-n", &format!("w{number}@bench")];
        Process::start(Command::new(hello).args(options))
    };
    let workers: Vec<Process> = (0..size).map(start).collect();
    for worker in &workers {
        worker.wait_for_line(" ready.", DEADLINE);
    }
    thread::sleep(SETTLE);
    let used = || workers.iter().map(|worker| cpu::own(worker.id())).sum::<f64>();
    let (delivered, cpu, begun) = (server.totals().delivered, used(), Instant::now());
    thread::sleep(COUNTED);
    let (delivered, cpu) = (server.totals().delivered - delivered, used() - cpu);
    [delivered as f64, cpu * 1e2].map(|total| total / begun.elapsed().as_secs_f64())
}
