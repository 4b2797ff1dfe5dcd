//! How long it takes from a message that is sent to the task's own word that it runs.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use celeriac_testkit::Process;

use super::driver::Figures;
use super::programs::Worker;
use super::sender::{Sender, emptied};
use super::table::quantile;

/// Tasks before the measurement.
const WARM: u32 = 200;
/// Tasks one by one.
const SINGLE: u32 = 1_000;
/// So long nothing happens before each of these.
const REST: Duration = Duration::from_millis(5);
/// Between two tasks of a steady pace: 100 a second.
const PACE: Duration = Duration::from_millis(10);
const DEADLINE: Duration = Duration::from_secs(60);

/// One task at a time, on a worker that has nothing else to do.
pub fn idle(worker: &Worker) -> Result<Figures> {
    let mut bench = Bench::start(worker)?;
    Ok(figures(&(0..SINGLE).map(|number| bench.ping(number)).collect::<Result<Vec<_>>>()?))
}

/// A task each hundredth of a second, counted from when it was due.
pub fn paced(worker: &Worker, seconds: u32) -> Result<Figures> {
    let Bench { mut sender, reports, worker } = Bench::start(worker)?;
    let (count, begun) = (seconds * 100, Instant::now() + PACE);
    let sending = thread::spawn(move || {
        (0..count).try_for_each(|number| {
            thread::sleep((begun + PACE * number).saturating_duration_since(Instant::now()));
            send(&mut sender, number)
        })
    });
    let latencies = (0..count).map(|_| {
        let number = next(&reports).with_context(|| worker.log())?;
        Ok(begun.elapsed().saturating_sub(PACE * number).as_secs_f64() * 1e3)
    });
    let latencies = latencies.collect::<Result<Vec<_>>>()?;
    sending.join().ok().context("the sender has failed")??;
    Ok(figures(&latencies))
}

fn figures(latencies: &[f64]) -> Figures {
    vec![("latency p50, ms", quantile(latencies, 0.5)), ("p99, ms", quantile(latencies, 0.99))]
}

/// A worker that has run some tasks, and the socket to which these report.
struct Bench {
    worker: Process,
    reports: UdpSocket,
    sender: Sender,
}

impl Bench {
    fn start(worker: &Worker) -> Result<Self> {
        let (broker, reports) = (emptied("rabbitmq")?, UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?);
        reports.set_read_timeout(Some(DEADLINE))?;
        let sender = Sender::open(broker)?;
        let worker =
            Process::start(worker.on(broker, &[]).env("REPORT", reports.local_addr()?.port().to_string()));
        let mut bench = Self { worker, reports, sender };
        (0..WARM).try_for_each(|number| bench.ping(number).map(drop))?;
        Ok(bench)
    }

    /// Milliseconds from the publishing of one task to its report.
    fn ping(&mut self, number: u32) -> Result<f64> {
        thread::sleep(REST);
        let sent = Instant::now();
        send(&mut self.sender, number)?;
        next(&self.reports).with_context(|| self.worker.log())?;
        Ok(sent.elapsed().as_secs_f64() * 1e3)
    }
}

fn send(sender: &mut Sender, number: u32) -> Result<()> {
    sender.send("tasks.ping", number, None, "")?;
    sender.flush()
}

/// The number of the next task that reports.
fn next(reports: &UdpSocket) -> io::Result<u32> {
    let mut text = [0; 16];
    let size = reports.recv(&mut text)?;
    let number = text.get(..size).and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
    number.ok_or_else(|| io::ErrorKind::InvalidData.into())
}
