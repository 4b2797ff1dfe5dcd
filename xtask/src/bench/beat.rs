//! Many periodic tasks a minute, sent by `celery beat` and by `celeriac beat`.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, TempDir};

use super::cpu;
use super::options::Options;
use super::programs::build_as_pip;
use super::table::{median, print, quantile};
use crate::broker::Broker;
use crate::files::workspace_file;
use crate::setup::setup;

/// Entries, unless `--count` says otherwise.
pub const COUNT: u32 = 10_000;
const HEAD: [&str; 8] = ["median", "sent", "late p50, ms", "p99, ms", "CPU, s", "ratio", "PSS, MiB", "ratio"];
/// Each part: its name, its broker, and the seconds over which the entries are spread.
const PARTS: [(&str, &str, u32); 4] = [
    ("rabbitmq", "rabbitmq", 60),
    ("redis", "redis", 60),
    ("rabbitmq-burst", "rabbitmq", 0),
    ("redis-burst", "redis", 0),
];
/// The time for a scheduler to start, before its first entry is due.
const STARTUP: Duration = Duration::from_secs(10);

/// Measures one minute in each round.
///
/// # Errors
/// When a program does not build or does not run.
pub fn beat(options: &Options) -> Result<()> {
    let names = PARTS.map(|(name, ..)| name);
    ensure!(
        options.only.iter().all(|name| names.contains(&name.as_str())),
        "the parts are {}",
        names.join(", ")
    );
    let (celeriac, python) = (build_as_pip()?, setup()?);
    let mut rows = Vec::new();
    for (name, broker, spread) in PARTS {
        if !options.only.is_empty() && !options.only.iter().any(|only| only == name) {
            continue;
        }
        let mut rounds = [Vec::new(), Vec::new()];
        for _ in 0..options.rounds {
            for (program, figures) in [None, Some(&*celeriac)].into_iter().zip(&mut rounds) {
                figures.push(minute(&Broker::start(broker), &python, program, options.count, spread)?);
            }
        }
        let medians = rounds
            .map(|rounds| [0, 1, 2, 3, 4].map(|at| median(rounds.iter().map(|round| round[at]).collect())));
        for (contender, [sent, p50, p99, cpu, memory]) in ["Celery", "celeriac"].into_iter().zip(medians) {
            let figures = [
                (sent, 0),
                (p50, 0),
                (p99, 0),
                (cpu, 1),
                (cpu / medians[0][3], 2),
                (memory, 0),
                (memory / medians[0][4], 2),
            ];
            let figures = figures.map(|(figure, digits)| format!("{figure:.digits$}"));
            rows.push([format!("{name}: {contender}")].into_iter().chain(figures).collect());
        }
    }
    print(&HEAD, &rows);
    Ok(())
}

/// The runs that have arrived, their lateness (p50, p99), and the scheduler's CPU time since its start and its memory.
fn minute(
    broker: &Broker,
    python: &Path,
    celeriac: Option<&Path>,
    count: u32,
    spread: u32,
) -> Result<[f64; 5]> {
    let files = TempDir::new();
    files.write("beatapp.py", workspace_file("benches/beat/beatapp.py"));
    let start = (SystemTime::now() + STARTUP).duration_since(UNIX_EPOCH)?.as_secs();
    let command = |program: &Path, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args).current_dir(files.path()).env("CELERY_BROKER_URL", broker.url(broker.port()));
        command
            .env("COUNT", count.to_string())
            .env("START", start.to_string())
            .env("SPREAD", spread.to_string());
        Process::start(command.env("CELERY_WORKER_EXECUTABLE", python))
    };
    let receiver = command(python, &["beatapp.py"]);
    let scheduler = match celeriac {
        Some(celeriac) => command(celeriac, &["-A", "beatapp", "beat"]),
        None => command(python, &["-m", "celery", "-A", "beatapp", "beat"]),
    };
    ensure!(receiver.wait(Duration::from_secs(200)).success(), "{}", receiver.log());
    ensure!(scheduler.exit_status().is_none(), "{}", scheduler.log());
    let late: Vec<f64> = serde_json::from_str(&receiver.stdout())?;
    let [p50, p99] = [0.5, 0.99].map(|share| quantile(&late, share) * 1000.0);
    Ok([
        late.len() as f64,
        p50,
        p99,
        cpu::seconds(scheduler.id()),
        cpu::proportional_together(scheduler.id()),
    ])
}
