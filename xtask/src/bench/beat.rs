//! Many periodic tasks a minute, sent by `celery beat` and by `celeriac beat`.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, TempDir};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{COMMAND, both, celery, chosen};
use super::table::quantile;
use crate::broker::Broker;
use crate::files::workspace_file;

/// Each part: its name, its broker, and the seconds over which the entries are spread.
const PARTS: [(&str, &str, u32); 4] = [
    ("rabbitmq", "rabbitmq", 60),
    ("redis", "redis", 60),
    ("rabbitmq-burst", "rabbitmq", 0),
    ("redis-burst", "redis", 0),
];
/// The time for a scheduler to start, before its first entry is due.
const STARTUP: Duration = Duration::from_secs(10);

pub fn beat(options: &Options) -> Result<()> {
    let (count, celeriac) = (options.get("--count")?, chosen(options, COMMAND)?);
    let row = |(name, broker, spread)| {
        Row::new(name, both(&celeriac), move |program| {
            minute(&Broker::start(broker), *program, count, spread)
        })
    };
    run(options, PARTS.map(row).into())
}

/// The CPU time is that since the scheduler's start.
fn minute(broker: &Broker, program: Option<&Path>, count: u32, spread: u32) -> Result<Figures> {
    let files = TempDir::new();
    files.write("beatapp.py", workspace_file("benches/beat/beatapp.py"));
    let start = (SystemTime::now() + STARTUP).duration_since(UNIX_EPOCH)?.as_secs();
    let command = |mut command: Command, args: &[&str]| {
        command.args(args).current_dir(files.path()).env("CELERY_BROKER_URL", broker.url(broker.port()));
        command
            .env("COUNT", count.to_string())
            .env("START", start.to_string())
            .env("SPREAD", spread.to_string());
        Process::start(&command)
    };
    let receiver = command(Python::find().command(), &["beatapp.py"]);
    let scheduler = command(celery(program), &["-A", "beatapp", "beat"]);
    ensure!(receiver.wait(Duration::from_secs(200)).success(), "{}", receiver.log());
    ensure!(scheduler.exit_status().is_none(), "{}", scheduler.log());
    let late: Vec<f64> = serde_json::from_str(&receiver.stdout())?;
    let [p50, p99] = [0.5, 0.99].map(|share| quantile(&late, share) * 1000.0);
    Ok(vec![
        ("sent", late.len() as f64),
        ("late p50, ms", p50),
        ("p99, ms", p99),
        ("CPU, s", cpu::seconds(scheduler.id())),
        ("PSS, MiB", cpu::proportional_together(scheduler.id())),
    ])
}
