//! A queue full of tasks that wait for their time.

use std::collections::HashSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::Process;
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};

use super::hosted::contender::{self, Contender};
use super::options::USAGE;
use super::sender::Sender;
use super::table::{print, quantile};
use super::{cpu, fill::QUEUE};
use crate::broker::Broker;

const TASK: &str = "tasks.ping";
/// So many become due each second.
const RATE: u32 = 500;
/// Time between two tasks that have no time to wait for.
const PACE: Duration = Duration::from_millis(50);
/// The numbers of these begin here.
const OTHERS: u32 = 1 << 30;
/// So many messages are sent and taken in each second, however slow the machine is.
const TAKEN: u32 = 3_000;
/// How long nothing may come.
const PATIENCE: Duration = Duration::from_secs(30);

/// What the command line asks for.
pub struct Plan {
    count: u32,
    celery: u32,
    /// How long tasks become due.
    seconds: u32,
    /// How long the text is that each task gets.
    size: usize,
    brokers: Vec<&'static str>,
}

impl Plan {
    /// Reads the options.
    pub fn parse(args: &[&str]) -> Result<Self> {
        let mut plan =
            Self { count: 1_000_000, celery: 50_000, seconds: 60, size: 0, brokers: Broker::NAMES.to_vec() };
        for pair in args.chunks(2) {
            match pair {
                ["--count", value] => plan.count = value.parse().context("--count")?,
                ["--celery", value] => plan.celery = value.parse().context("--celery")?,
                ["--seconds", value] => plan.seconds = value.parse().context("--seconds")?,
                ["--size", value] => plan.size = value.parse().context("--size")?,
                ["--broker", value] => plan.brokers.retain(|name| name == value),
                _ => bail!("no such option, or it has no value: {}\n{USAGE}", pair.concat()),
            }
        }
        ensure!(!plan.brokers.is_empty(), "there are only {}\n{USAGE}", Broker::NAMES.join(", "));
        Ok(plan)
    }
}

/// Has workers wait for the tasks of a queue, and prints what that costs.
///
/// # Errors
/// When a worker does not start, or tasks that are due do not run.
pub fn countdown(plan: &Plan) -> Result<()> {
    contender::build()?;
    let mut rows = Vec::new();
    for broker in &plan.brokers {
        for (contender, count) in [
            (Contender::Celeriac, plan.count),
            (Contender::Celeriac, plan.celery),
            (Contender::Celery, plan.celery),
        ] {
            if count > 0 {
                let row = round(broker, contender, count, plan)?;
                eprintln!("{}", row.join("  "));
                rows.push(row);
            }
        }
    }
    let head = ["", "tasks", "taken after", "memory", "late p50", "late p99", "others p50", "others p99"];
    print(&head, &rows);
    Ok(())
}

fn round(broker: &str, contender: Contender, count: u32, plan: &Plan) -> Result<Vec<String>> {
    let server = Broker::start(broker);
    let mut sender = Sender::open(&server)?;
    let padding = "x".repeat(plan.size);
    // The first are due when a worker has had time to take all.
    let first = Utc::now() + TimeDelta::seconds(i64::from(30 + count / TAKEN));
    let due = |number: u32| first + TimeDelta::milliseconds(i64::from(number) * 1_000 / i64::from(RATE));
    for number in 0..count {
        sender.send(
            TASK,
            number,
            Some(&due(number).to_rfc3339_opts(SecondsFormat::Micros, false)),
            &padding,
        )?;
    }
    sender.flush()?;
    let reports = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    reports.set_read_timeout(Some(PATIENCE))?;
    let mut worker = contender.worker(&server.url(server.port()), &["-c", "2", "-l", "warning"]);
    let worker = Process::start(worker.env("REPORT", reports.local_addr()?.port().to_string()));
    let started = Instant::now();
    while sender.left()? > 0 && Utc::now() < first {
        thread::sleep(PACE);
    }
    let (taken, left) = (started.elapsed().as_secs_f64(), sender.left()?);
    if left > 0 {
        eprintln!("{}: {left} messages are still in {QUEUE} when the first are due", contender.name());
    }
    thread::sleep((first - Utc::now()).to_std().unwrap_or_default());
    let (late, others) = listen(&reports, sender, first, due, count.min(RATE * plan.seconds), &worker)?;
    let memory = cpu::resident_at_most(worker.id()).context("the worker has ended")?;
    let seconds = |figures: &[f64], share| format!("{:.3} s", quantile(figures, share));
    Ok(vec![
        format!("{}, {}", server.title(), contender.name()),
        count.to_string(),
        format!("{taken:.1} s"),
        format!("{memory:.0} MiB"),
        seconds(&late, 0.5),
        seconds(&late, 0.99),
        seconds(&others, 0.5),
        seconds(&others, 0.99),
    ])
}

/// How late so many tasks start after their time, and how late others that are sent meanwhile, in seconds.
fn listen(
    reports: &UdpSocket,
    mut sender: Sender,
    first: DateTime<Utc>,
    due: impl Fn(u32) -> DateTime<Utc>,
    count: u32,
    worker: &Process,
) -> Result<(Vec<f64>, Vec<f64>)> {
    let pace = TimeDelta::from_std(PACE)?;
    let sent = move |number: u32| first + pace * i32::try_from(number).unwrap_or(i32::MAX);
    let more = count / RATE * u32::try_from(1_000 / PACE.as_millis())?;
    let sending = thread::spawn(move || -> Result<Duration> {
        let mut slowest = Duration::ZERO;
        for number in 0..more {
            thread::sleep((sent(number) - Utc::now()).to_std().unwrap_or_default());
            sender.send(TASK, OTHERS + number, None, "")?;
            // No worker takes part in this: it tells a delay of the broker from one of the worker.
            let asked = Instant::now();
            sender.flush()?;
            sender.left()?;
            slowest = slowest.max(asked.elapsed());
        }
        Ok(slowest)
    });
    let (mut late, mut others, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
    while late.len() < count as usize || others.len() < more as usize {
        let mut text = [0; 16];
        let size = reports.recv(&mut text).with_context(|| {
            format!("{} of {count} and {} of {more} tasks ran:\n{}", late.len(), others.len(), worker.log())
        })?;
        let now = Utc::now();
        let number: u32 = str::from_utf8(text.get(..size).unwrap_or_default())?.parse()?;
        ensure!(seen.insert(number), "task {number} ran twice");
        let since = |then: DateTime<Utc>| (now - then).as_seconds_f64();
        if number >= OTHERS {
            others.push(since(sent(number - OTHERS)));
        } else if number < count {
            ensure!(since(due(number)) >= 0.0, "task {number} ran before its time");
            late.push(since(due(number)));
        }
    }
    let slowest = sending.join().ok().context("the sender has failed")??;
    eprintln!("the broker took up to {slowest:.3?} to tell the length of the queue");
    if let Some((number, delay)) =
        others.iter().enumerate().max_by(|(_, one), (_, other)| one.total_cmp(other))
    {
        eprintln!("the latest of the other tasks was number {number} of {more}: {delay:.3} s");
    }
    Ok((late, others))
}
