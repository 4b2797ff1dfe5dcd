//! Thousands of waiting coroutines in one process: the pool asyncio beside Taskiq.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Redis, TempDir, workspace_root};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::workloads::programs::Programs;
use crate::cargo::output;

const DEADLINE: Duration = Duration::from_secs(300);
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
    let (redis, files) = (Redis::start_without_fsync(), TempDir::new());
    let tally = files.write("tally", "");
    let command = |program: &Path, line: &str, number: u64| {
        let mut command = Command::new(program);
        command.args(line.split(' ')).arg(number.to_string());
        command.current_dir(workspace_root().join("benches/coroutines"));
        command.env("BROKER", redis.url(0)).env("BACKEND", redis.url(1));
        command.env("TALLY", &tally).env("AT_ONCE", at_once.to_string());
        command.env("CELERY_WORKER_EXECUTABLE", &programs.python).envs(variable.map(|name| (name, "1")));
        command
    };
    let (python, program, line) = if is_taskiq {
        (&programs.peers, &programs.peers, TASKIQ)
    } else {
        (&programs.python, &programs.celeriac, CELERIAC)
    };
    output(&mut command(python, "waiting.py", count))?;
    let (worker, start) = (Process::start(&command(program, line, at_once)), Instant::now());
    let wait_for = |tasks: u64, counted: &dyn Fn() -> Result<u64>| {
        while counted()? < tasks {
            let goes_on = worker.exit_status().is_none() && start.elapsed() < DEADLINE;
            ensure!(goes_on, "only {} of {tasks} tasks:\n{}", counted()?, worker.log());
            thread::sleep(POLL);
        }
        Ok(())
    };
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
