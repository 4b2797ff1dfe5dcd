//! Thousands of waiting coroutines in one process: the pool asyncio beside Taskiq.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::{Process, Redis};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::workloads::programs::Programs;
use crate::cargo::output;
use crate::launcher::{Launcher, wait_for_tasks};

const POLL: Duration = Duration::from_millis(20);
const TASKIQ: &str = "-m taskiq worker waiting:broker --workers 1 --log-level WARNING --max-async-tasks";
const CELERIAC: &str = "-A waiting worker -P asyncio -c";
/// Each with the variable that chooses it in the app.
const CONTENDERS: [(&str, Option<&str>); 3] =
    [("Taskiq", Some("TASKIQ")), ("celeriac", None), ("with acks_late", Some("ACKS_LATE"))];

pub fn coroutines(options: &Options) -> Result<()> {
    let (programs, count) = (&Programs::install(options)?, options.get::<u64>("--count")?);
    let row = |at_once: u64| {
        Row::new(at_once.to_string(), CONTENDERS, move |variable| {
            round(programs, *variable, at_once, at_once + count)
        })
    };
    run(options, [1000, 10_000].map(row).into())
}

/// From the first start to the last result. Any part of that could have more starts than ends, or fewer.
fn round(programs: &Programs, variable: Option<&str>, at_once: u64, count: u64) -> Result<Figures> {
    let is_taskiq = variable == Some("TASKIQ");
    let (redis, launcher) = (Redis::start_without_fsync(), Launcher::new(&programs.python));
    let tally = launcher.files.write("tally", "");
    let launcher = launcher
        .in_folder("benches/coroutines")
        .envs([("BROKER", redis.url(0)), ("BACKEND", redis.url(1)), ("AT_ONCE", at_once.to_string())])
        .env("TALLY", &tally)
        .envs(variable.map(|name| (name, "1")));
    let (python, program, line) = if is_taskiq {
        (&programs.peers, &programs.peers, TASKIQ)
    } else {
        (&programs.python, &programs.celeriac, CELERIAC)
    };
    output(&mut launcher.command(python, &format!("waiting.py {count}")))?;
    let worker = Process::start(&launcher.command(program, &format!("{line} {at_once}")));
    let wait_for = |tasks, counted: &dyn Fn() -> Result<u64>| wait_for_tasks(&worker, tasks, POLL, counted);
    let started = || Ok(fs::metadata(&tally)?.len());
    wait_for(1, &started)?;
    let before = cpu::seconds(worker.id());
    wait_for(at_once, &started)?;
    let when_full = cpu::proportional_together(worker.id());
    wait_for(count, &started)?;
    let (threads, memory) = (cpu::threads(worker.id()), cpu::proportional_together(worker.id()));
    wait_for(count, &|| Ok(redis.cli(&["-n", "1", "DBSIZE"]).trim().parse()?))?;
    let clients = redis.cli(&["CLIENT", "LIST"]);
    Ok(vec![
        ("CPU a task, us", (cpu::seconds(worker.id()) - before) / count as f64 * 1e6),
        ("threads", threads as f64),
        ("Redis connections", clients.trim().lines().skip(1).count() as f64), // one has asked
        ("PSS, MiB", memory.max(when_full)),
    ])
}
