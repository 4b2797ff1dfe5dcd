//! Many periodic tasks a minute, sent by `celery beat` and by `celeriac beat`.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{COMMAND, both, chosen};
use super::table::quantile;
use crate::broker::Broker;
use crate::launcher::{Launcher, finish};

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
    let start = (SystemTime::now() + STARTUP).duration_since(UNIX_EPOCH)?.as_secs();
    let numbers = [("COUNT", count.into()), ("START", start), ("SPREAD", spread.into())];
    let launcher = Launcher::as_in_tests(&Python::find())
        .with_file("benches/beat/beatapp.py")
        .env("CELERY_BROKER_URL", broker.url(broker.port()))
        .envs(numbers.map(|(name, number)| (name, number.to_string())));
    let receiver = Process::start(&launcher.python("beatapp.py"));
    let scheduler = Process::start(&launcher.celery(program, "-A beatapp beat"));
    let late: Vec<f64> = serde_json::from_str(&finish(&receiver, Duration::from_secs(200))?)?;
    ensure!(scheduler.exit_status().is_none(), "{}", scheduler.log());
    let [p50, p99] = [0.5, 0.99].map(|share| quantile(&late, share) * 1000.0);
    Ok(vec![
        ("sent", late.len() as f64),
        ("late p50, ms", p50),
        ("p99, ms", p99),
        ("CPU, s", cpu::seconds(scheduler.id())),
        ("PSS, MiB", cpu::proportional_together(scheduler.id())),
    ])
}
