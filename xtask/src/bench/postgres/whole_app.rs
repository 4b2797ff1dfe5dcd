//! What a Django app feels: celeriac with broker and results in PostgreSQL, beside Celery with both in Redis.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use celeriac_testkit::{Process, Redis};

use super::contender::{Contender, Programs, client};
use super::server::Server;
use super::trial::{RATE, Trial};
use crate::bench::driver::Figures;
use crate::cargo::output;
use crate::launcher::wait_for_tasks;

pub const STACKS: [(&str, Stack); 2] = [("Celery on Redis", Stack::Redis), ("celeriac", Stack::Postgres)];
pub const IN_CHAINS: &str = "in chains";
pub const SEND: &str = "delay, ms";
pub const SEND_IN_GROUP: &str = "in a group";
pub const GET: &str = "get, ms";
pub const SMALL_CHORD: &str = "chord of 10";
pub const LARGE_CHORD: &str = "of 1000";

/// The steps of a chain in `whole_app.py`.
const STEPS: u32 = 5;
const POLL: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stack {
    Redis,
    Postgres,
}

/// A worker at `-c 2` runs twice `count` single tasks, and then `count` tasks in chains.
pub fn measure(stack: Stack, programs: &Programs, server: &Server, count: u32) -> Result<Figures> {
    let count = count.max(1).next_multiple_of(STEPS);
    let trial = Trial::new(Contender::Standard, programs, server)?;
    let redis = (stack == Stack::Redis).then(Redis::start);
    let url = |number| redis.as_ref().map_or(server.postgres.url(&trial.database), |redis| redis.url(number));
    let launcher = trial.launcher.clone().env("BROKER", url(0)).env("BACKEND", url(1));
    let launcher = launcher.env("DJANGO_SETTINGS_MODULE", "django_settings");
    let run = |line: &str| output(&mut client(&launcher, &format!("whole_app.py {line}")));

    let [alone, in_group] = numbers(&run(&format!("send {count}"))?)?;
    let celeriac = (stack == Stack::Postgres).then_some(programs.celeriac.as_path());
    let worker = Process::start(&launcher.celery(celeriac, "-A whole_app worker -c 2"));
    let reach = |share: f64| -> Result<(f64, Instant)> {
        let done = wait_for_tasks(&worker, (share * f64::from(count)) as u64, POLL, || trial.done())?;
        Ok((done as f64, Instant::now()))
    };
    let rate = |from, to| -> Result<f64> {
        let ((first, begun), (last, end)) = (reach(from)?, reach(to)?);
        Ok((last - first) / (end - begun).as_secs_f64())
    };
    let (single, in_chains) = (rate(0.4, 1.9)?, rate(2.1, 2.95)?);
    reach(3.0)?;
    let [get, small, large] = numbers(&run("wait")?)?;
    Ok(vec![
        (RATE, single),
        (IN_CHAINS, in_chains),
        (GET, get),
        (SMALL_CHORD, small),
        (LARGE_CHORD, large),
        (SEND, alone),
        (SEND_IN_GROUP, in_group),
    ])
}

fn numbers<const COUNT: usize>(line: &str) -> Result<[f64; COUNT]> {
    let numbers = line.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    numbers.try_into().ok().with_context(|| format!("the client has printed {line}"))
}
