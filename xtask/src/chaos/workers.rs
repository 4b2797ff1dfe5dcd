//! Long tasks in chains and chords, on three workers beside Celery's and the last release's. In one round on each broker
//! the three are killed, and every workflow has to end. In another the broker fails, and no task may be declared lost.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail};
use celeriac_testkit::{Process, Proxy, Redis, TempDir};
use serde_json::Value;

use crate::bench::table::print;
use crate::broker::Broker;
use crate::cargo::output;
use crate::released::{LATEST, command_of};

pub const USAGE: &str = "cargo xtask chaos --workers [--tasks N] [--times N] [--broker rabbitmq|redis|sqlite] [--released COMMIT]";
const COUNTS: [&str; 6] = ["starts", "verdicts", "excused", "open", "late failed", "early twice"];
const READY: Duration = Duration::from_secs(120);
/// The seconds of a task on average, and the processes of all five workers.
const TASK_SECONDS: u64 = 6;
const SLOTS: u64 = 3 * 8 + 2 * 2;
/// How long a round waits for its workflows while no task starts.
const PATIENCE: Duration = Duration::from_secs(150);

#[derive(Clone, Copy)]
struct Plan<'a> {
    tasks: u64,
    times: u64,
    python: &'a Path,
    released: &'a Path,
}

/// Plays all rounds at once. Returns whether all outcomes are as promised.
///
/// # Errors
/// When the arguments are wrong, or a worker does not start.
pub fn play(args: &[&str], python: &Path) -> Result<bool> {
    let (mut tasks, mut times, mut brokers) = (2000, 50, vec!["rabbitmq", "redis", "sqlite"]);
    let mut commit = LATEST;
    for pair in args.chunks(2) {
        match pair {
            ["--tasks", value] => tasks = value.parse().context("--tasks")?,
            ["--released", value] => commit = value,
            ["--times", value] => times = value.parse().context("--times")?,
            ["--broker", value] if brokers.contains(value) => brokers = vec![value],
            _ => bail!("usage: {USAGE}"),
        }
    }
    let plan = Plan { tasks, times, python, released: &command_of(commit)? };
    let rounds = brokers.iter().flat_map(|name| [(*name, true), (name, false)]);
    let outcomes = thread::scope(|scope| {
        let rounds = rounds.filter(|(name, kills)| *kills || *name != "sqlite");
        let rounds: Vec<_> =
            rounds.map(|(name, kills)| scope.spawn(move || round(plan, name, kills))).collect();
        rounds
            .into_iter()
            .map(|round| round.join().map_err(|_| anyhow!("a round has failed"))?)
            .collect::<Result<Vec<_>>>()
    })?;
    let (rows, verdicts): (Vec<_>, Vec<_>) = outcomes.into_iter().unzip();
    print(&[&[""][..], &COUNTS].concat(), &rows);
    Ok(!verdicts.contains(&false))
}

fn round(plan: Plan<'_>, name: &str, kills: bool) -> Result<(Vec<String>, bool)> {
    let broker = (name != "sqlite").then(|| Broker::start(name));
    let proxies = broker.iter().flat_map(|broker| [broker.port(); 3]).map(Proxy::start).collect();
    let site = Site { plan, broker, proxies, store: Redis::start(), files: TempDir::new() };
    site.files.write("workers.py", include_str!("workers.py"));
    site.client(&["send", &plan.tasks.to_string()])?;
    let own = std::env::current_exe()?.with_file_name("celeriac");
    let start = |number: u64| site.worker(&own, &format!("own{number}@box"), "8", Some(number as usize % 3));
    let mut workers: Vec<_> = (0..3).map(start).collect();
    let celery = plan.python.with_file_name("celery");
    let _beside = [
        site.worker(&celery, "celery@box", "2", None),
        site.worker(plan.released, "released@box", "2", None),
    ];
    // The faults are over before the tasks are, of which those behind a failure never run.
    let pause = Duration::from_millis(700 * plan.tasks * TASK_SECONDS / SLOTS / plan.times.max(1));
    for number in 0..plan.times {
        if kills {
            thread::sleep(pause);
            workers[number as usize % 3].kill();
            let mut file =
                OpenOptions::new().create(true).append(true).open(site.files.path().join("kills"))?;
            writeln!(
                file,
                "own{number}@box {}",
                SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64()
            )?;
            workers[number as usize % 3] = start(number + 3);
        } else {
            thread::sleep(pause / 2);
            site.disturb(number);
        }
    }
    let tally = site.wait_for_workflows()?;
    let count = |name: &str| tally[name].as_u64().unwrap_or(u64::MAX);
    let is_good = match kills {
        true => count("open") + count("late failed") + count("early twice") == 0,
        false => count("verdicts") == 0 && workers.iter().all(|worker| worker.exit_status().is_none()),
    };
    let title = format!("{name}, {} {}", plan.times, if kills { "kills" } else { "faults of the broker" });
    let row: Vec<_> = [title].into_iter().chain(COUNTS.map(|name| count(name).to_string())).collect();
    println!("{}  {}", row.join("  "), tally["unfinished"]);
    Ok((row, is_good))
}

/// The servers of a round. Each of the three workers has a proxy of its own unless the broker is a file.
struct Site<'a> {
    plan: Plan<'a>,
    broker: Option<Broker>,
    proxies: Vec<Proxy>,
    store: Redis,
    files: TempDir,
}

impl Site<'_> {
    fn command(&self, program: &Path, proxy: Option<usize>) -> Command {
        let url = match &self.broker {
            Some(broker) => broker.url(proxy.map_or(broker.port(), |index| self.proxies[index].port())),
            None => format!("sqla+sqlite:///{}", self.files.path().join("broker.db").display()),
        };
        let mut command = Command::new(program);
        command.current_dir(self.files.path()).env("BROKER", url).env("BACKEND", self.store.url(0));
        command.env("CELERY_WORKER_EXECUTABLE", self.plan.python).env("C_FORCE_ROOT", "1");
        command
    }

    fn client(&self, args: &[&str]) -> Result<String> {
        output(self.command(self.plan.python, None).arg("workers.py").args(args))
    }

    fn worker(&self, program: &Path, name: &str, concurrency: &str, proxy: Option<usize>) -> Process {
        let options = ["-A", "workers", "worker", "-l", "info", "-n", name, "-c", concurrency];
        let worker = Process::start(self.command(program, proxy).args(options));
        worker.wait_for_line(" ready.", READY);
        worker
    }

    /// In turn: restarts the broker, cuts all connections, and freezes it for one worker or for all, for up to 30 s.
    fn disturb(&self, number: u64) {
        let frozen = match number % 4 {
            0 => return self.broker.iter().for_each(Broker::restart),
            1 => return self.proxies.iter().for_each(Proxy::cut),
            2 => std::slice::from_ref(&self.proxies[number as usize % 3]),
            _ => &self.proxies,
        };
        frozen.iter().for_each(|proxy| proxy.stall(true));
        thread::sleep(Duration::from_secs(30 - number / 4 % 6 * 5));
        frozen.iter().for_each(|proxy| proxy.stall(false));
    }

    fn wait_for_workflows(&self) -> Result<Value> {
        let (mut starts, mut progress) = (Value::Null, Instant::now());
        loop {
            let tally: Value = serde_json::from_str(&self.client(&["count"])?)?;
            if std::mem::replace(&mut starts, tally["starts"].clone()) != starts {
                progress = Instant::now();
            }
            if tally["open"] == 0 || progress.elapsed() > PATIENCE {
                return Ok(tally);
            }
            thread::sleep(Duration::from_secs(10));
        }
    }
}
