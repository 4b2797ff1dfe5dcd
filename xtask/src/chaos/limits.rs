//! Limited tasks with 100 keys on four workers, which have more slots than that. Workers are killed and frozen, and the broker
//! and the store of limits restart.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail};
use celeriac_testkit::{Process, Redis, Signal, TempDir};
use serde_json::Value;

use crate::bench::table::print;
use crate::broker::Broker;
use crate::cargo::output;

pub const USAGE: &str =
    "cargo xtask chaos --limits [--tasks N] [--times N] [--broker rabbitmq|redis] [--again SECONDS]";
const COUNTS: [&str; 6] =
    ["lost", "twice", "exceeded", "beside a frozen holder", "dead holders", "free after, s"];
const READY: Duration = Duration::from_secs(120);
/// Longer than a lease. `limits.py` knows it.
const LONG: Duration = Duration::from_secs(13);
const SHORT: Duration = Duration::from_secs(3);
/// The seconds for which the tasks of a key run during one turn of all faults.
const TURN: u64 = 55;
/// How long a round waits while no task ends.
const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Clone, Copy)]
struct Plan<'a> {
    tasks: u64,
    /// How often each fault happens.
    times: u64,
    /// So soon after a kill, each of its keys is to run a task.
    again: f64,
    python: &'a Path,
}

/// Plays a round on each broker at once. Returns whether all outcomes are as promised.
///
/// # Errors
/// When the arguments are wrong, or a worker does not start.
pub fn play(args: &[&str], python: &Path) -> Result<bool> {
    let (mut plan, mut brokers) =
        (Plan { tasks: 10_000, times: 3, again: 15.0, python }, Broker::NAMES.to_vec());
    for pair in args.chunks(2) {
        match pair {
            ["--tasks", value] => plan.tasks = value.parse().context("--tasks")?,
            ["--times", value] => plan.times = value.parse().context("--times")?,
            ["--again", value] => plan.again = value.parse().context("--again")?,
            ["--broker", value] if brokers.contains(value) => brokers.retain(|name| name == value),
            _ => bail!("usage: {USAGE}"),
        }
    }
    let tallies = thread::scope(|scope| {
        let rounds: Vec<_> = brokers.iter().map(|name| scope.spawn(move || round(plan, name))).collect();
        rounds
            .into_iter()
            .map(|round| round.join().map_err(|_| anyhow!("a round has failed"))?)
            .collect::<Result<Vec<_>>>()
    })?;
    let row = |(name, tally): (&&str, &Value)| {
        [name.to_string()].into_iter().chain(COUNTS.map(|count| number(tally, count).to_string())).collect()
    };
    print(&[&[""][..], &COUNTS].concat(), &brokers.iter().zip(&tallies).map(row).collect::<Vec<_>>());
    Ok(tallies.iter().all(|tally| {
        let [lost, _, exceeded, _, dead, free] = COUNTS.map(|count| number(tally, count));
        lost + exceeded == 0.0 && dead > 0.0 && free <= plan.again
    }))
}

fn number(tally: &Value, name: &str) -> f64 {
    tally[name].as_f64().unwrap_or(f64::NAN)
}

fn round(plan: Plan<'_>, broker: &str) -> Result<Value> {
    let site = Site {
        plan,
        broker: Broker::start(broker),
        store: Redis::start_without_fsync(),
        files: TempDir::new(),
    };
    site.files.write("limits.py", include_str!("limits.py"));
    site.client(&["send", &plan.tasks.to_string(), &(plan.times * TURN).to_string()])?;
    let mut workers = (0..4).map(|number| site.worker(number)).collect::<Result<Vec<_>>>()?;
    for turn in 0..plan.times {
        sleep(SHORT);
        // The oldest has the most permits.
        let (name, killed) = workers.remove(0);
        site.note("killed", &name)?;
        killed.kill();
        workers.push(site.worker(4 + turn)?);
        sleep(LONG);
        for ((name, worker), time) in workers.iter().zip([LONG, SHORT]) {
            if time == LONG {
                site.note("frozen", name)?;
            }
            worker.signal_group(Signal::STOP);
            sleep(time);
            worker.signal_group(Signal::CONT);
        }
        site.broker.restart();
        sleep(SHORT);
        site.store.kill();
        sleep(if turn % 2 == 0 { LONG } else { SHORT });
        site.store.restart();
    }
    site.wait_for_tasks()
}

struct Site<'a> {
    plan: Plan<'a>,
    broker: Broker,
    store: Redis,
    files: TempDir,
}

impl Site<'_> {
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.files.path()).env("BROKER", self.broker.url(self.broker.port()));
        command.env("CELERIAC_LIMITS_URL", self.store.url(0));
        command.env("CELERY_WORKER_EXECUTABLE", self.plan.python).env("C_FORCE_ROOT", "1");
        command
    }

    fn client(&self, args: &[&str]) -> Result<String> {
        output(self.command(self.plan.python).arg("limits.py").args(args))
    }

    fn worker(&self, number: u64) -> Result<(String, Process)> {
        let (name, program) = (format!("w{number}@box"), std::env::current_exe()?.with_file_name("celeriac"));
        let options = ["-A", "limits", "worker", "-l", "info", "-P", "threads", "-c", "40", "-n", &name];
        let worker = Process::start(self.command(&program).args(options));
        worker.wait_for_line(" ready.", READY);
        Ok((name, worker))
    }

    fn note(&self, fault: &str, worker: &str) -> Result<()> {
        let mut file = OpenOptions::new().create(true).append(true).open(self.files.path().join("faults"))?;
        Ok(writeln!(
            file,
            "{fault} {worker} {}",
            SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64()
        )?)
    }

    fn wait_for_tasks(&self) -> Result<Value> {
        let (mut open, mut progress) = (Value::Null, Instant::now());
        loop {
            let tally: Value = serde_json::from_str(&self.client(&["count", &self.plan.tasks.to_string()])?)?;
            if std::mem::replace(&mut open, tally["lost"].clone()) != open {
                progress = Instant::now();
            }
            if open == 0 || progress.elapsed() > PATIENCE {
                return Ok(tally);
            }
            sleep(2 * SHORT);
        }
    }
}
