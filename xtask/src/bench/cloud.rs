//! One Python app on the emulators of Pub/Sub and SQS, run by celeriac and by Celery.

mod calls;
mod site;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::workspace_root;

use self::site::{Site, finish, stop};
use super::cpu;
use super::options::USAGE;
use super::programs::build_release;
use super::table::{median, print};
use crate::cloud::Cloud;
use crate::setup::setup;
use crate::test::build;

/// What the command line asks for.
pub struct Plan {
    brokers: Vec<&'static str>,
    parts: Vec<&'static str>,
    backlog: Option<usize>,
    count: usize,
    rounds: usize,
    seconds: u64,
    is_debug: bool,
}

impl Plan {
    pub fn parse(args: &[&str]) -> Result<Self> {
        let mut plan = Plan {
            brokers: Cloud::NAMES.to_vec(),
            parts: vec!["speed", "once", "idle"],
            backlog: None,
            count: 100_000,
            rounds: 3,
            seconds: 120,
            is_debug: args.contains(&"--debug"),
        };
        let args: Vec<&str> = args.iter().copied().filter(|word| *word != "--debug").collect();
        for pair in args.chunks(2) {
            match pair {
                ["--broker", value] => plan.brokers.retain(|name| name == value),
                ["--only", names] => plan.parts.retain(|part| names.split(',').any(|name| name == *part)),
                ["--backlog", value] => plan.backlog = Some(value.parse().context("--backlog")?),
                ["--count", value] => plan.count = value.parse().context("--count")?,
                ["--rounds", value] => plan.rounds = value.parse().context("--rounds")?,
                ["--seconds", value] => plan.seconds = value.parse().context("--seconds")?,
                _ => bail!("{USAGE}"),
            }
        }
        ensure!(!plan.brokers.is_empty() && !plan.parts.is_empty() && plan.seconds > 0, "{USAGE}");
        Ok(plan)
    }

    /// The time of moto's requests grows with the length of the queue.
    fn backlog(&self, cloud: &Cloud) -> usize {
        self.backlog.unwrap_or(if matches!(cloud, Cloud::Sqs(_)) { 300 } else { 5000 })
    }
}

/// Measures and prints each part on each broker.
pub fn cloud(plan: &Plan) -> Result<()> {
    setup()?;
    let celeriac = if plan.is_debug {
        build()?;
        workspace_root().join("target/debug/celeriac")
    } else {
        build_release()?;
        workspace_root().join("target/release/celeriac")
    };
    for broker in &plan.brokers {
        for part in &plan.parts {
            match *part {
                "speed" => speed(plan, &Cloud::start(broker), &celeriac)?,
                "once" => once(plan, &Cloud::start(broker), &celeriac)?,
                _ => idle(plan, broker, &celeriac)?,
            }
        }
    }
    Ok(())
}

/// Both workers empty a filled queue in turn. The time runs from the first task to the last.
fn speed(plan: &Plan, cloud: &Cloud, celeriac: &Path) -> Result<()> {
    let (count, mut rows, mut ratios) = (plan.backlog(cloud), Vec::new(), Vec::new());
    let mut measure = |name: &str, program| -> Result<f64> {
        // Celery leaves long polls open when it ends. They would hide tasks of the next round for half an hour.
        let fresh = matches!(cloud, Cloud::Sqs(_)).then(|| Cloud::start("sqs"));
        let cloud = fresh.as_ref().unwrap_or(cloud);
        let site = Site::new(cloud, cloud.port());
        finish(&site.sender(count, count))?;
        let worker = site.worker(program, &[]);
        let first = site.wait_for_runs(1, &worker)?;
        let used = || [worker.id(), cloud.process().id()].map(cpu::seconds);
        let (started, before) = (Instant::now(), used());
        let tasks = (site.wait_for_runs(count, &worker)? - first) as f64;
        let (rate, after) = (tasks / started.elapsed().as_secs_f64(), used());
        let [own, broker] = [0, 1].map(|at| format!("{:.2}", (after[at] - before[at]) * 1e3 / tasks));
        rows.push(vec![name.to_owned(), format!("{rate:.0}"), own, broker]);
        stop(&worker).map(|()| rate)
    };
    for _ in 0..plan.rounds {
        ratios.push(measure("celeriac", Some(celeriac))? / measure("Celery", None)?);
    }
    print(&[cloud.title(), "tasks/s", "worker CPU ms/task", "emulator CPU ms/task"], &rows);
    println!("{count} tasks a round; median ratio {:.1}", median(ratios));
    Ok(())
}

/// Two workers share tasks while they are sent. Each task has to run exactly once.
fn once(plan: &Plan, cloud: &Cloud, celeriac: &Path) -> Result<()> {
    let site = Site::new(cloud, cloud.port());
    let sender = site.sender(plan.count, plan.backlog(cloud));
    let workers = ["a@%h", "b@%h"].map(|name| site.worker(Some(celeriac), &["-n", name]));
    site.wait_for_runs(plan.count, &workers[0]).with_context(|| sender.log())?;
    finish(&sender)?;
    workers.iter().try_for_each(stop)?;
    let [even, odd] = site.runs.tally(&(0..plan.count));
    let (lost, repeated, left) = (even.lost + odd.lost, even.repeated + odd.repeated, cloud.tasks());
    println!("{}: {} tasks, {lost} lost, {repeated} repeated, {left} left", cloud.title(), plan.count);
    ensure!(lost + repeated + left == 0, "not every task has run exactly once");
    Ok(())
}

/// Counts the requests of idle workers, each on an emulator of its own.
fn idle(plan: &Plan, broker: &str, celeriac: &Path) -> Result<()> {
    let mut workers: Vec<(_, _, &[&str])> = vec![("Celery", None, &[]), ("celeriac", Some(celeriac), &[])];
    if broker == "pubsub" {
        workers.push(("celeriac", Some(celeriac), &["--without-gossip"]));
        workers.push(("celeriac", Some(celeriac), &["--without-gossip", "--without-heartbeat"]));
    }
    let rows: Result<Vec<_>> = thread::scope(|scope| {
        let measure = |(name, program, options)| {
            scope.spawn(move || {
                let requests = idle_requests(&Cloud::start(broker), program, options, plan.seconds)?;
                Ok(vec![
                    format!("{name} {}", options.join(" ")),
                    (requests * 3600 / plan.seconds).to_string(),
                ])
            })
        };
        let running: Vec<_> = workers.into_iter().map(measure).collect();
        running.into_iter().map(|thread| thread.join().ok().context("a measurement has failed")?).collect()
    });
    print(&[broker, "requests an hour"], &rows?);
    Ok(())
}

fn idle_requests(cloud: &Cloud, program: Option<&Path>, options: &[&str], seconds: u64) -> Result<u64> {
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
    Ok(requests() - before)
}
