//! How fast a worker in Rust drains a full queue of empty tasks on RabbitMQ, and at what cost.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{RUST_WORKER, chosen, target};
use super::sender::Sender;
use crate::broker::Broker;
use crate::cargo::{self, cargo};

const POLL: Duration = Duration::from_millis(20);
const DEADLINE: Duration = Duration::from_secs(600);
/// Like the peers, it holds 1,000 messages.
const WORKER: &str = "worker -l warning -c 8 --prefetch-multiplier 125";
const BUILD_PEERS: &str = "build --release --manifest-path benches/peers/Cargo.toml --target-dir target/peers";

pub fn throughput(options: &Options) -> Result<()> {
    let (count, program) = (options.get("--count")?, chosen(options, RUST_WORKER)?);
    cargo::run(&mut cargo(BUILD_PEERS.split(' ')))?;
    // All rounds share it, because a new server is slow in its first seconds.
    let broker = &Broker::start("rabbitmq");
    let url = broker.url(broker.port());
    let [mut rusty, mut celeriac, mut bare] =
        [target("peers/release/rusty"), program, target("peers/release/bare")].map(Command::new);
    rusty.arg(&url);
    celeriac.args(["-b", &url]).args(WORKER.split(' '));
    bare.arg(broker.port().to_string());
    let workers = [("rusty-celery", rusty), ("celeriac", celeriac), ("only reads and acknowledges", bare)];
    run(options, vec![Row::new("drained", workers, |worker| drain(broker, worker, count))])
}

/// The first tenth of the tasks does not count.
fn drain(broker: &Broker, worker: &Command, count: u32) -> Result<Figures> {
    let mut sender = Sender::open(broker)?;
    (0..count).try_for_each(|number| sender.send("tasks.noop", number, None, ""))?;
    sender.flush()?;
    eventually(DEADLINE, "a full queue", || sender.left().ok().filter(|left| *left == count));
    let worker = Process::start(worker);
    let used = || [worker.id(), broker.id()].map(cpu::seconds);
    let ((left, begun), before) = (wait(&mut sender, &worker, count / 10 * 9)?, used());
    let ((_, end), after) = (wait(&mut sender, &worker, 0)?, used());
    let [own, server] = [0, 1].map(|at| (after[at] - before[at]) / f64::from(left) * 1e6);
    let memory = cpu::resident_at_most(worker.id()).context("the worker has ended")?;
    // Messages that the worker still holds would return to the queue of the next round.
    broker.delete_queue();
    Ok(vec![
        ("tasks/s", f64::from(left) / (end - begun).as_secs_f64()),
        ("CPU a task, us", own),
        ("of the broker, us", server),
        ("peak MiB", memory),
    ])
}

/// Waits until at most `most` tasks are left. Returns their number, and the time.
fn wait(sender: &mut Sender, worker: &Process, most: u32) -> Result<(u32, Instant)> {
    let begun = Instant::now();
    loop {
        let left = sender.left()?;
        if left <= most {
            return Ok((left, Instant::now()));
        }
        let goes_on = worker.exit_status().is_none() && begun.elapsed() < DEADLINE;
        ensure!(goes_on, "{left} tasks are left:\n{}", worker.log());
        thread::sleep(POLL);
    }
}
