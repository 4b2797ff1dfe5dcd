//! Python apps with the settings that deployments use, run in turn by Celery, by celeriac, and on Redis by their peers.

pub mod catalog;
pub mod programs;
pub mod site;

use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::RabbitMq;

use self::catalog::{BARE, Contender, RESULTS, WORKLOADS, Workload};
use self::programs::Programs;
use self::site::Site;
use super::driver::{Figures, Row, run};
use super::options::Options;

pub fn workloads(options: &Options) -> Result<()> {
    let (count, delay) = (options.get("--count")?, Duration::from_micros(options.get("--delay")?));
    let (programs, rabbitmq) = (&Programs::install(options)?, &RabbitMq::start_plain());
    let row = |name: &str, workload: &'static Workload, measure: fn(&Site<'_>, u32) -> Result<Figures>| {
        let contenders = workload.contenders.iter().map(|contender| (format!("{contender:?}"), *contender));
        Row::new(name, contenders, move |contender: &Contender| {
            measure(&Site::new(workload, *contender, programs, rabbitmq, delay), count)
        })
    };
    let drained =
        WORKLOADS.iter().map(|workload| row(workload.name, workload, |site, count| site.drain(count)));
    let idle = [
        row("round-trip", &RESULTS, |site, _| site.round_trip()),
        row("memory", &BARE, |site, _| site.memory()),
        row("memory-results", &RESULTS, |site, _| site.memory()),
    ];
    run(options, drained.chain(idle).collect())
}
