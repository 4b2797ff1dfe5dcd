//! The figures of the README in one run. The app sets only its broker and its result store.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use celeriac_testkit::{Process, Python, RabbitMq};

use super::driver::{Figures, Row, run};
use super::fleet;
use super::options::Options;
use super::programs::both;
use super::workloads::catalog::{RESULTS, WORKERS_OF_APPS};
use super::workloads::programs::Programs;
use super::workloads::round::Round;
use crate::launcher::Launcher;

const IDLE_WORKERS: usize = 40;
/// How long they get to settle, and for how long their messages are counted.
const REST: Duration = Duration::from_secs(20);
const DEADLINE: Duration = Duration::from_secs(300);

pub fn readme(options: &Options) -> Result<()> {
    let (count, programs) = (options.get("--count")?, &Programs::install(options)?);
    let (server, workers) = (&RabbitMq::start_plain(), both(&programs.celeriac));
    let python = &Python::at(programs.python.clone());
    let round =
        |contender, delay| Round::new(&RESULTS, contender, programs, server, Duration::from_millis(delay));
    let contenders = WORKERS_OF_APPS;
    // One row, so that a drift of the machine cannot favour the network.
    let networks = [0, 1].into_iter().flat_map(|delay| {
        contenders.map(|(name, contender)| (format!("{name}, {delay} ms"), (contender, delay)))
    });
    let rows = vec![
        Row::new("speed", networks, move |(contender, delay)| round(*contender, *delay).drain(count)),
        Row::new("memory", contenders, move |contender| round(*contender, 0).memory()).once(),
        Row::new("waiting", contenders, |contender| {
            fleet::waits(server, python, &programs.celeriac, *contender)
        })
        .once(),
        Row::new("gossip", workers, |program| Ok(gossip(python, *program))).once(),
    ];
    run(options, rows)
}

fn gossip(python: &Python, program: Option<&Path>) -> Figures {
    let server = RabbitMq::start_counted();
    let (launcher, url) = (Launcher::as_in_tests(python), server.url());
    let start = |number| {
        Process::start(&launcher.celery(program, &format!("-b {url} worker -c 1 -l info -n w{number}@h")))
    };
    let workers: Vec<_> = (0..IDLE_WORKERS).map(start).collect();
    workers.iter().for_each(|worker| drop(worker.wait_for_line(" ready.", DEADLINE)));
    sleep(REST);
    let (before, since) = (server.totals().delivered, Instant::now());
    sleep(REST);
    vec![("messages/s", (server.totals().delivered - before) as f64 / since.elapsed().as_secs_f64())]
}
