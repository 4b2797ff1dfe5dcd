//! Python apps with the settings that deployments use, run in turn by Celery, by celeriac, and on Redis by their peers.

pub mod catalog;
pub mod programs;
pub mod round;
mod system_calls;

use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::RabbitMq;

use self::catalog::{BARE, COUNTED, Contender, LARGE, PACED, RESULTS, WORKLOADS, Workload};
use self::programs::Programs;
use self::round::Round;
use super::driver::{Figures, Row, run};
use super::options::Options;

pub fn workloads(options: &Options) -> Result<()> {
    let (count, delay) = (options.get("--count")?, Duration::from_micros(options.get("--delay")?));
    let (programs, rabbitmq) = (&Programs::install(options)?, &RabbitMq::start_plain());
    let row = |name: &str, workload: &'static Workload, measure: fn(&Round<'_>, u32) -> Result<Figures>| {
        let earlier = programs.earlier.as_ref().map(|_| Contender::Earlier);
        let contenders = workload.contenders.iter().copied().chain(earlier);
        let contenders = contenders.map(|contender| (format!("{contender:?}"), contender));
        Row::new(name, contenders, move |contender: &Contender| {
            measure(&Round::new(workload, *contender, programs, rabbitmq, delay), count)
        })
    };
    let drained =
        WORKLOADS.iter().map(|workload| row(workload.name, workload, |round, count| round.drain(count)));
    let counted =
        COUNTED.iter().map(|workload| row(workload.name, workload, |round, _| round.calls()).once());
    let names = RESULTS.contenders.iter().map(|contender| format!("{contender:?}")).collect();
    let others = [
        row(PACED.name, &PACED, |round, count| round.pace(count / 6)),
        Row::together("round-trip", names, |_| {
            Round::new(&RESULTS, Contender::Celery, programs, rabbitmq, delay).round_trips()
        }),
        row("memory", &BARE, |round, _| round.memory()),
        row("memory-results", &RESULTS, |round, _| round.memory()),
        row(LARGE.name, &LARGE, |round, _| round.large_memory()),
        row("new-child", &LARGE, |round, _| round.new_child()),
    ];
    run(options, drained.chain(counted).chain(others).collect())
}
