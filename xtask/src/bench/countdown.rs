//! A queue full of tasks that wait for their time.

use std::collections::HashSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, Python};
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};

use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{COMMAND, chosen};
use super::sender::Sender;
use super::table::quantile;
use super::{cpu, fill::QUEUE};
use crate::broker::Broker;
use crate::launcher::Launcher;

const TASK: &str = "tasks.ping";
/// The number of tasks that become due each second.
const RATE: u32 = 500;
/// Time between two tasks that have no time to wait for.
const PACE: Duration = Duration::from_millis(50);
/// The numbers of these begin here.
const OTHERS: u32 = 1 << 30;
/// The messages that are sent and taken in each second, however slow the machine is.
const TAKEN: u32 = 3_000;
/// How long nothing may come.
const TIMEOUT: Duration = Duration::from_secs(30);

pub fn countdown(options: &Options) -> Result<()> {
    let (many, few): (u32, u32) = (options.get("--count")?, options.get("--celery")?);
    let (seconds, size) = (options.get("--seconds")?, options.get("--size")?);
    let celeriac = chosen(options, COMMAND)?;
    let rows = Broker::NAMES.map(|broker| {
        let all = [
            ("Celery", None, few),
            ("celeriac", Some(&*celeriac), few),
            ("celeriac", Some(&*celeriac), many),
        ];
        let contenders = all.into_iter().filter(|(.., count)| *count > 0);
        let contenders =
            contenders.map(|(name, worker, count)| (format!("{name}, {count}"), (worker, count)));
        Row::new(broker, contenders, move |(worker, count)| round(broker, *worker, *count, seconds, size))
    });
    run(options, rows.into())
}

/// Tasks become due for `seconds`. Each gets a text of this `size`.
fn round(broker: &str, program: Option<&Path>, count: u32, seconds: u32, size: usize) -> Result<Figures> {
    let server = Broker::start(broker);
    let mut sender = Sender::open(&server)?;
    let padding = "x".repeat(size);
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
    reports.set_read_timeout(Some(TIMEOUT))?;
    let launcher = Launcher::as_in_tests(&Python::find())
        .in_folder("benches/countdown")
        .env("CELERY_BROKER_URL", server.url(server.port()))
        .env("REPORT", reports.local_addr()?.port().to_string());
    let worker = Process::start(&launcher.celery(program, "-A countdownapp worker -l warning -c 2"));
    let started = Instant::now();
    while sender.left()? > 0 && Utc::now() < first {
        thread::sleep(PACE);
    }
    let (taken, left) = (started.elapsed().as_secs_f64(), sender.left()?);
    if left > 0 {
        eprintln!("{left} messages are still in {QUEUE} when the first are due");
    }
    thread::sleep((first - Utc::now()).to_std().unwrap_or_default());
    let (late, others) = listen(&reports, sender, first, due, count.min(RATE * seconds), &worker)?;
    let memory = cpu::resident_at_most(worker.id()).context("the worker has ended")?;
    Ok(vec![
        ("all taken after, s", taken),
        ("peak MiB", memory),
        ("late p50, ms", quantile(&late, 0.5) * 1e3),
        ("p99, ms", quantile(&late, 0.99) * 1e3),
        ("others p50, ms", quantile(&others, 0.5) * 1e3),
        ("p99, ms", quantile(&others, 0.99) * 1e3),
    ])
}

/// How late `count` tasks start after their time, and how late others that are sent meanwhile, in seconds.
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
