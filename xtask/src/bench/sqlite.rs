//! No-op tasks end to end through one SQLite file: sent by a client, run by two workers, results stored.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use celeriac_testkit::{Process, Signal, TempDir};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{build_release, target};
use crate::cargo::output;

const WORKERS: usize = 2;
const STOP: Duration = Duration::from_secs(30);
/// Tasks that are run before the measurement.
const WARM: u32 = 100;

pub fn sqlite(options: &Options) -> Result<()> {
    let count = options.get("--count")?;
    build_release()?;
    let ways = [
        ("sent before the workers start", one_after_the_other as fn(_) -> _),
        ("sent while they run", together),
    ];
    run(options, vec![Row::new("sqlite", ways, |way| way(count))])
}

/// From the first call sent to the last result stored, with the workers at work beforehand.
fn together(count: u32) -> Result<Figures> {
    let dir = TempDir::new();
    let file = dir.path().join("celeriac.db");
    let workers = warm_workers(&file)?;
    let report = load("both", &file, count, WARM)?;
    Ok(round(count, seconds(&report, "sent")?, seconds(&report, "stored")?, &workers))
}

/// From the start of the workers to the last result stored, with all calls sent beforehand.
fn one_after_the_other(count: u32) -> Result<Figures> {
    let dir = TempDir::new();
    let file = dir.path().join("celeriac.db");
    for worker in warm_workers(&file)? {
        worker.signal(Signal::TERM);
        worker.wait(STOP);
    }
    let sent = seconds(&load("send", &file, count, WARM)?, "sent")?;
    let begun = Instant::now();
    let workers = workers(&file);
    load("wait", &file, count, WARM)?;
    Ok(round(count, sent, begun.elapsed().as_secs_f64(), &workers))
}

/// Workers that have run a few tasks, and so made the tables.
fn warm_workers(file: &Path) -> Result<Vec<Process>> {
    let workers = workers(file);
    load("both", file, WARM, 0)?;
    Ok(workers)
}

fn round(count: u32, sent: f64, stored: f64, workers: &[Process]) -> Figures {
    let (count, cpu) =
        (f64::from(count), workers.iter().map(|worker| cpu::seconds(worker.id())).sum::<f64>());
    vec![("sent/s", count / sent), ("tasks/s", count / stored), ("CPU a task, us", cpu / count * 1e6)]
}

fn workers(file: &Path) -> Vec<Process> {
    let url = format!("sqlite:{}", file.display());
    let start = |number| {
        let mut hello = Command::new(target("release/examples/hello"));
        hello.args([
            "-b",
            &url,
            "--result-backend",
            &url,
            "worker",
            "-c",
            "8",
            "-Q",
            "celery",
            "-l",
            "warning",
        ]);
        Process::start(hello.args(["-n", &format!("w{number}@%h"), "--prefetch-multiplier", "125"]))
    };
    (0..WORKERS).map(start).collect()
}

fn load(what: &str, file: &Path, count: u32, before: u32) -> Result<String> {
    let mut load = Command::new(target("release/celeriac-load"));
    output(load.arg(what).arg(file).args([count, before].map(|number| number.to_string())))
}

/// The figure in the line that starts with `word`.
fn seconds(report: &str, word: &str) -> Result<f64> {
    let line = report.lines().find_map(|line| line.strip_prefix(word));
    line.and_then(|figure| figure.trim().parse().ok()).with_context(|| format!("no {word} in {report:?}"))
}
