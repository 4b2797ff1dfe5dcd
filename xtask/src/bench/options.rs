//! The options of the benchmarks.

use anyhow::{Context, Result, bail};

/// All benchmarks with their options.
pub const USAGE: &str = "\
cargo xtask bench workloads [--count N] [--rounds N] [--only NAME,...]
                           Python apps with results, logs, events, Django and workflows by celeriac and by Celery, on Redis
                           also by Taskiq and Dramatiq; the round trip of a task; memory
cargo xtask bench beat     [--count N] [--rounds N] [--only PART,...]
                           N periodic tasks a minute, spread out or all at once, by celeriac and by Celery: lateness, CPU, memory
cargo xtask bench monitor  [--count N] [--rounds N]
                           the same events for Flower and for celeriac's monitor, which keeps N tasks: rates, memory, pages
cargo xtask bench throughput [--count N] [--rounds N] [--only NAME,...]
                           no-op tasks from a filled RabbitMQ queue: celeriac, rusty-celery, bare (a client that only
                           reads and acknowledges), and by --only celery (Python, prefork)
cargo xtask bench library  [--count N] [--rounds N] [--only PART,...]
                           the Rust library and apalis: N no-op tasks from a filled queue (redis, sqlite), one cold build of
                           each worker (compile); the library and Celery: a chord of 10,000 (chord)
cargo xtask bench events   [--count N] [--rounds N]
                           the same with and without events of tasks: what an event costs celeriac and Celery
cargo xtask bench hosted   [--count N] [--rounds N] [--seconds S] [--soak N] [--only PART,...]
                           one Python app by celeriac and by Celery: speed, cost, latency on an idle worker and at 100
                           tasks/s for S seconds, memory, start; --soak: the messenger's memory while N tasks go through
cargo xtask bench earlier  FOLDER [--count N] [--rounds N]
                           this build and an earlier one, whose `celeriac` and `hello` FOLDER holds: no-op tasks of a Python
                           app and in Rust, on RabbitMQ and on Redis; the start; an idle cluster of 100 workers
cargo xtask bench green    [--rounds N]
                           1,000 tasks that each sleep 1 s, in the pools gevent and eventlet of celeriac and of Celery
cargo xtask bench growth   [--count N] [--rounds N]
                           time and memory of N tasks, of ten times as many, and of ten times their size
cargo xtask bench countdown [--count N] [--celery N] [--seconds S] [--size BYTES] [--broker rabbitmq|redis]
                           a queue of N tasks that wait for their time: the worker's memory, and how late those start that are
                           due, and others; Celery with fewer, and celeriac with as many
cargo xtask bench startup  [--rounds N]
                           from the start to the line `ready.`, and memory when idle
cargo xtask bench sqlite   [--count N] [--rounds N]
                           no-op tasks through one SQLite file, sent, run by two workers, results stored
cargo xtask bench redis    [--count N] [--rounds N] [--size N] [--only PART,...]
                           the same on Redis by celeriac and by Celery: a Python app (hosted), tasks in Rust (native); what
                           an idle cluster of N workers says (chatter)
cargo xtask bench cloud    [--broker pubsub|sqs] [--only PART,...] [--backlog N] [--rounds N] [--count N] [--seconds S] [--debug]
                           a Python app on the emulators: a backlog run by celeriac and by Celery (speed), N tasks that must
                           each run once (once), the requests of idle workers in S seconds (idle); --debug: a debug build
cargo xtask bench state    [--count N] [--rounds N]
                           the events of N tasks on 5,000 workers, fed to the cluster's state: celeriac, Celery
cargo xtask bench chatter  [--sizes N,...] [--stream N,...] [--classic N,...] [--python N,...] [--signed N,...]
                           [--seconds S] [--minutes-loaded M] [--out FOLDER] [--redis-seconds S] [--only redis]
                           what idle clusters of N workers say, and what they do when workers die: celeriac's gossips,
                           Celery; for M minutes more the largest with all cores busy; data and plot go to docs/reference;
                           and the requests and commands of one idle worker on Redis";

/// What the command line asks for.
#[derive(Debug)]
pub struct Options {
    /// Messages a round.
    pub count: u32,
    /// Rounds, each with every contender in turn.
    pub rounds: usize,
    /// Names of contenders; all the usual ones when empty.
    pub only: Vec<String>,
}

impl Options {
    /// Reads the options.
    pub fn parse(args: &[&str]) -> Result<Self> {
        Self::with_count(40_000, args)
    }

    /// The same with another default of `--count`.
    pub fn with_count(count: u32, args: &[&str]) -> Result<Self> {
        let mut options = Self { count, rounds: 3, only: Vec::new() };
        for pair in args.chunks(2) {
            let &[name, value] = pair else { bail!("{} has no value\n{USAGE}", pair.concat()) };
            match name {
                "--count" => options.count = value.parse().context("--count")?,
                "--rounds" => options.rounds = value.parse().context("--rounds")?,
                "--only" => options.only = value.split(',').map(str::to_owned).collect(),
                _ => bail!("no such option: {name}\n{USAGE}"),
            }
        }
        Ok(options)
    }
}
