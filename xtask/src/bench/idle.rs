//! Workers that have nothing to do.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use celeriac_testkit::{Process, RabbitMq};

use super::cpu;
use super::driver::Figures;
use super::programs::{Worker, start_until_ready};
use super::sender::emptied;
use crate::broker::Broker;

const DEADLINE: Duration = Duration::from_secs(120);
/// The traffic of a cluster's start is over after this time.
const SETTLE: Duration = Duration::from_secs(15);
const COUNTED: Duration = Duration::from_secs(20);

/// How soon a worker is ready, and its memory five seconds later.
pub fn start(worker: &Worker) -> Result<Figures> {
    let (process, seconds) = start_until_ready(&worker.on(emptied("rabbitmq")?, &["-l", "info"]))?;
    thread::sleep(Duration::from_secs(5));
    Ok(vec![
        ("ms to ready", seconds * 1e3),
        ("MiB resident, messaging process", cpu::resident(process.id()).unwrap_or(f64::NAN)),
        ("MiB, all processes, PSS", cpu::proportional_together(process.id())),
    ])
}

/// The messages that a cluster of workers receives, and its use of one core.
pub fn cluster(worker: &Worker, size: usize) -> Figures {
    let broker = Broker::RabbitMq(Box::new(RabbitMq::start_counted()));
    let Broker::RabbitMq(server) = &broker else { unreachable!() };
    let start = |number| {
        Process::start(&worker.on(&broker, &["-c", "1", "-l", "info", "-n", &format!("w{number}@bench")]))
    };
    let workers: Vec<Process> = (0..size).map(start).collect();
    for worker in &workers {
        worker.wait_for_line(" ready.", DEADLINE);
    }
    thread::sleep(SETTLE);
    let used = || workers.iter().map(|worker| cpu::own(worker.id())).sum::<f64>();
    let (delivered, cpu, begun) = (server.totals().delivered, used(), Instant::now());
    thread::sleep(COUNTED);
    let (delivered, cpu) = (server.totals().delivered - delivered, used() - cpu);
    let seconds = begun.elapsed().as_secs_f64();
    vec![("messages delivered/s", delivered as f64 / seconds), ("CPU %", cpu * 1e2 / seconds)]
}
