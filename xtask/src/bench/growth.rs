//! How time and memory grow with ten times the tasks, and with ten times their size.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};

use super::cpu;
use super::hosted::contender::{self, Contender};
use super::options::Options;
use super::sender::Sender;
use super::table::{median, print};
use crate::broker::Broker;

/// The bytes of a usual argument.
const SIZE: usize = 1_000;
const POLL: Duration = Duration::from_millis(10);
const DEADLINE: Duration = Duration::from_secs(600);

/// Has a Python app drain queues of each count and size, and prints medians with their ratios to the smallest.
///
/// # Errors
/// When the worker does not start, or leaves tasks.
pub fn growth(options: &Options) -> Result<()> {
    contender::build()?;
    let mut rows = Vec::new();
    for name in Broker::NAMES {
        let broker = Broker::start(name);
        let mut smallest = None;
        for (more, larger) in [(1, 1), (10, 1), (1, 10), (10, 10)] {
            let (count, size) = (options.count * more, SIZE * larger);
            let rounds =
                (0..options.rounds).map(|_| drain(&broker, count, size)).collect::<Result<Vec<_>>>()?;
            let figures = [0, 1, 2].map(|at| median(rounds.iter().map(|round| round[at]).collect()));
            let compared = figures.iter().zip(*smallest.get_or_insert(figures));
            let mut row = vec![broker.title().to_owned(), count.to_string(), size.to_string()];
            row.extend(compared.map(|(figure, first)| format!("{figure:.1} (x {:.1})", figure / first)));
            eprintln!("{}", row.join("  "));
            rows.push(row);
        }
    }
    print(&["median", "tasks", "bytes", "seconds", "CPU seconds", "peak MiB, Rust process"], &rows);
    Ok(())
}

/// Seconds and CPU seconds from the first delivery until the queue is empty, and the peak memory.
fn drain(broker: &Broker, count: u32, size: usize) -> Result<[f64; 3]> {
    let (mut sender, padding) = (Sender::open(broker)?, "x".repeat(size));
    (0..count).try_for_each(|number| sender.send("tasks.noop", number, None, &padding))?;
    sender.flush()?;
    let mut wait = |is_over: &dyn Fn(u32) -> bool| -> Result<f64> {
        let begun = Instant::now();
        while !is_over(sender.left()?) {
            ensure!(begun.elapsed() < DEADLINE, "{} of {count} tasks are in the queue", sender.left()?);
            thread::sleep(POLL);
        }
        Ok(begun.elapsed().as_secs_f64())
    };
    wait(&|left| left == count)?;
    let worker = Contender::Celeriac.worker(&broker.url(broker.port()), &["-c", "2", "-l", "warning"]);
    let worker = Process::start(&worker);
    wait(&|left| left < count).with_context(|| worker.log())?;
    let before = cpu::seconds(worker.id());
    let seconds = wait(&|left| left == 0).with_context(|| worker.log())?;
    let memory = cpu::resident_at_most(worker.id()).context("the worker has ended")?;
    let figures = [seconds, cpu::seconds(worker.id()) - before, memory];
    // What it has prefetched would return to the queue of the next round.
    eventually(DEADLINE, "all tasks are acknowledged", || (broker.tasks() == 0).then_some(()));
    Ok(figures)
}
