//! How fast a worker in Rust drains a full queue of empty tasks on RabbitMQ, and at what cost.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use celeriac_testkit::{Process, eventually};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{RUST_WORKER, chosen, target};
use super::sender::Sender;
use crate::broker::Broker;
use crate::cargo::{self, cargo};
use crate::launcher::wait_for_tasks;

const POLL: Duration = Duration::from_millis(20);
const DEADLINE: Duration = Duration::from_secs(600);
/// Like the peers, it holds 1,000 messages.
const WORKER: &str = "worker -l warning -c 8 --prefetch-multiplier 125";
const BUILD_PEERS: &str =
    "build --release --manifest-path benches/peers/Cargo.toml --target-dir target/peers";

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
    let mut mark = |wanted: u32| {
        let done =
            wait_for_tasks(&worker, wanted.into(), POLL, || Ok(count.saturating_sub(sender.left()?).into()))?;
        anyhow::Ok((done as f64, Instant::now(), [worker.id(), broker.id()].map(cpu::seconds)))
    };
    let ((first, begun, before), (last, end, after)) = (mark(count / 10)?, mark(count)?);
    let [own, server] = [0, 1].map(|at| (after[at] - before[at]) / (last - first) * 1e6);
    let memory = cpu::resident_at_most(worker.id()).context("the worker has ended")?;
    // Messages that the worker still holds would return to the queue of the next round.
    broker.delete_queue();
    Ok(vec![
        ("tasks/s", (last - first) / (end - begun).as_secs_f64()),
        ("CPU a task, us", own),
        ("of the broker, us", server),
        ("peak MiB", memory),
    ])
}
