//! How fast a worker drains a queue that was filled beforehand, and at what cost.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};

use super::cpu;
use super::driver::Figures;
use super::programs::Worker;
use super::sender::{Sender, emptied};

const POLL: Duration = Duration::from_millis(20);
const DEADLINE: Duration = Duration::from_secs(600);

/// No-op tasks that wait for a worker.
#[derive(Clone, Copy)]
pub struct Backlog {
    pub broker: &'static str,
    pub count: u32,
    /// The bytes of each task's argument.
    pub size: usize,
}

impl Backlog {
    /// The seconds run from the first delivery. The other figures leave out the first tenth of the messages.
    pub fn drain(self, worker: &Worker, options: &[&str]) -> Result<Figures> {
        let (broker, padding) = (emptied(self.broker)?, "x".repeat(self.size));
        let mut sender = Sender::open(broker)?;
        (0..self.count).try_for_each(|number| sender.send("tasks.noop", number, None, &padding))?;
        sender.flush()?;
        eventually(DEADLINE, "a full queue", || sender.left().ok().filter(|left| *left == self.count));
        let process = Process::start(&worker.on(broker, options));
        let used = || [process.id(), broker.id()].map(cpu::seconds);
        let (_, first) = wait(&mut sender, &process, self.count.saturating_sub(1))?;
        let ((left, begun), before) = (wait(&mut sender, &process, self.count / 10 * 9)?, used());
        let ((_, end), after) = (wait(&mut sender, &process, 0)?, used());
        let [own, server] = [0, 1].map(|at| (after[at] - before[at]) / f64::from(left) * 1e6);
        Ok(vec![
            ("tasks/s", f64::from(left) / (end - begun).as_secs_f64()),
            ("seconds", (end - first).as_secs_f64()),
            ("CPU a task, us", own),
            ("of the broker, us", server),
            (
                "peak MiB, messaging process",
                cpu::resident_at_most(process.id()).context("the worker has ended")?,
            ),
        ])
    }
}

/// Waits until at most so many tasks are left. Returns their number, and the time.
fn wait(sender: &mut Sender, worker: &Process, most: u32) -> Result<(u32, Instant)> {
    let begun = Instant::now();
    loop {
        let left = sender.unfinished()?;
        if left <= most {
            return Ok((left, Instant::now()));
        }
        let goes_on = worker.exit_status().is_none() && begun.elapsed() < DEADLINE;
        ensure!(goes_on, "{left} tasks are left:\n{}", worker.log());
        thread::sleep(POLL);
    }
}
