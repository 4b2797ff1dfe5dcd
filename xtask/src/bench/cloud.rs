//! One Python app on the emulators of Pub/Sub and SQS, run by celeriac and by Celery.

mod calls;
mod site;

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use self::site::{Site, finish, stop};
use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{both, build_release};
use crate::cloud::Cloud;

pub fn cloud(options: &Options) -> Result<()> {
    let (count, seconds, given) =
        (options.get("--count")?, options.get("--seconds")?, options.get("--backlog")?);
    let (celeriac, mut rows) = (build_release()?, Vec::new());
    for name in Cloud::NAMES {
        // The time of moto's requests grows with the length of the queue.
        let backlog = match (given, name) {
            (0, "sqs") => 300,
            (0, _) => 5000,
            _ => given,
        };
        let mut workers = both(&celeriac).map(|(name, program)| (name, (program, &[][..]))).to_vec();
        if name == "pubsub" {
            workers.push(("without gossip", (Some(&celeriac), &["--without-gossip"])));
            workers.push(("or heartbeats", (Some(&celeriac), &["--without-gossip", "--without-heartbeat"])));
        }
        rows.extend([
            Row::new(format!("{name}-speed"), both(&celeriac), move |program| speed(name, *program, backlog)),
            Row::new(format!("{name}-once"), [("celeriac", &celeriac)], move |celeriac| {
                once(name, celeriac, count, backlog)
            })
            .once(),
            Row::new(format!("{name}-idle"), workers, move |(program, options)| {
                idle(name, *program, options, seconds)
            })
            .once(),
        ]);
    }
    run(options, rows)
}

/// A worker empties a filled queue. The time runs from the first task to the last.
fn speed(name: &str, program: Option<&Path>, count: usize) -> Result<Figures> {
    static WARM: OnceLock<Cloud> = OnceLock::new();
    // Celery leaves long polls open when it ends. They would hide the tasks of another round for half an hour.
    let fresh = (name == "sqs").then(|| Cloud::start(name));
    let cloud = fresh.as_ref().unwrap_or_else(|| WARM.get_or_init(|| Cloud::start(name)));
    let site = Site::new(cloud, cloud.port());
    finish(&site.sender(count, count))?;
    let worker = site.worker(program, &[]);
    let first = site.wait_for_runs(1, &worker)?;
    let used = || [worker.id(), cloud.process().id()].map(cpu::seconds);
    let (started, before) = (Instant::now(), used());
    let tasks = (site.wait_for_runs(count, &worker)? - first) as f64;
    let (rate, after) = (tasks / started.elapsed().as_secs_f64(), used());
    let [own, emulator] = [0, 1].map(|at| (after[at] - before[at]) * 1e3 / tasks);
    stop(&worker)?;
    Ok(vec![("tasks/s", rate), ("CPU a task, ms", own), ("of the emulator, ms", emulator)])
}

/// Two workers share tasks while they are sent. Each task has to run exactly once.
fn once(name: &str, celeriac: &Path, count: usize, backlog: usize) -> Result<Figures> {
    let cloud = Cloud::start(name);
    let site = Site::new(&cloud, cloud.port());
    let sender = site.sender(count, backlog);
    let workers = ["a@%h", "b@%h"].map(|name| site.worker(Some(celeriac), &["-n", name]));
    site.wait_for_runs(count, &workers[0]).with_context(|| sender.log())?;
    finish(&sender)?;
    workers.iter().try_for_each(stop)?;
    let [even, odd] = site.runs.tally(&(0..count));
    let (lost, repeated, left) = (even.lost + odd.lost, even.repeated + odd.repeated, cloud.tasks());
    ensure!(lost + repeated + left == 0, "{lost} tasks are lost, {repeated} repeated, {left} left");
    Ok(vec![("tasks that ran exactly once", count as f64)])
}

fn idle(name: &str, program: Option<&Path>, options: &[&str], seconds: u64) -> Result<Figures> {
    let cloud = &Cloud::start(name);
    let (port, requests): (_, Box<dyn Fn() -> u64>) = match cloud {
        Cloud::Sqs(moto) => (moto.port(), Box::new(|| moto.requests().values().sum())),
        Cloud::Pubsub(emulator) => {
            let (port, calls) = calls::count_calls(emulator.port())?;
            (port, Box::new(move || calls.load(Ordering::Relaxed)))
        }
    };
    let site = Site::new(cloud, port);
    let worker = site.worker(program, &[options, &["-l", "info"]].concat());
    worker.wait_for_line(" ready.", Duration::from_secs(120));
    // Mingle reads late answers for ten seconds.
    thread::sleep(Duration::from_secs(15));
    let before = requests();
    thread::sleep(Duration::from_secs(seconds));
    Ok(vec![("requests an hour", ((requests() - before) * 3600 / seconds) as f64)])
}
