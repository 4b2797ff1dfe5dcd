//! The broker of a fleet, and what can happen to it. No question waits for long, because it may be overloaded.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{RabbitMq, Redis, Signal};
use rustix::process::{
    Pid, PidfdFlags, PidfdGetfdFlags, Resource, Rlimit, getrlimit, kill_process, pidfd_getfd, pidfd_open,
    setrlimit,
};

use super::amqp;
use crate::broker::Broker;

/// A broker that takes longer to serve a new client is overloaded.
const PROMPT: Duration = Duration::from_secs(1);
/// How long a question waits for each answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Workers have two or three sockets each, and more while they reconnect.
const FILES_EACH: usize = 8;

/// A broker in a session of its own. Linux then gives it as much CPU time as all workers together.
pub struct Server(pub Broker);

impl Server {
    /// A `backlog` of 0 leaves the broker's default.
    pub fn start(name: &str, size: usize, backlog: usize) -> Self {
        if name == "redis" {
            let clients = (size * FILES_EACH).max(10_000);
            let mut options = format!("--appendonly no --maxclients {clients}");
            if backlog > 0 {
                options += &format!(" --tcp-backlog {backlog}");
            }
            return Self(Broker::Redis(Redis::start_in_session(&options.split(' ').collect::<Vec<_>>())));
        }
        // One of these options replaces the defaults of all.
        let options =
            [&format!("backlog = {backlog}"), "nodelay = true", "linger.on = true", "linger.timeout = 0"];
        let lines = options.map(|option| format!("tcp_listen_options.{option}\n")).concat();
        Self(Broker::RabbitMq(Box::new(RabbitMq::start_in_session(if backlog > 0 { &lines } else { "" }))))
    }

    pub fn url(&self) -> String {
        self.0.url(self.0.port())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(self.pid()?, signal)?)
    }

    /// Shuts down the broker's side of every connection, as a failing network does. Returns their number.
    ///
    /// A proxy would take much of the CPU time, and RabbitMQ's own command closes one connection after another.
    pub fn cut(&self) -> Result<usize> {
        let process = pidfd_open(self.pid()?, PidfdFlags::empty())?;
        let mut connections = Vec::new();
        for entry in fs::read_dir(format!("/proc/{}/fd", self.0.id()))?.flatten() {
            let number = entry.file_name().to_string_lossy().parse()?;
            let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
                Err(rustix::io::Errno::BADF) => continue,
                copy => TcpStream::from(copy.context("cannot reach the broker's sockets with pidfd_getfd")?),
            };
            if socket.local_addr().is_ok_and(|own| own.port() == self.0.port()) && socket.peer_addr().is_ok()
            {
                connections.push(socket);
            }
        }
        Ok(connections.iter().filter(|socket| socket.shutdown(Shutdown::Both).is_ok()).count())
    }

    /// Fails unless it serves a new client promptly. RabbitMQ must also have a consumer for each worker.
    pub fn check(&self, workers: usize) -> Result<()> {
        let begun = Instant::now();
        if let Broker::Redis(_) = self.0 {
            ensure!(self.ask_redis("PING").contains("PONG"), "the broker does not answer");
        } else {
            let consumers = self.connect().and_then(|mut socket| amqp::consumers(&mut socket));
            let consumers = consumers.context("the broker does not answer")?;
            ensure!(consumers >= workers, "{consumers} of {workers} consume");
        }
        ensure!(begun.elapsed() < PROMPT, "the broker answers after {:.1?}", begun.elapsed());
        Ok(())
    }

    /// The answer of Redis. It is empty if there is none in time, and for RabbitMQ.
    pub fn ask_redis(&self, command: &str) -> String {
        let mut answer = String::new();
        if let Broker::Redis(_) = self.0
            && let Some(mut socket) = self.connect()
            && socket.write_all(format!("{command}\r\nQUIT\r\n").as_bytes()).is_ok()
        {
            let _ = socket.read_to_string(&mut answer);
        }
        answer
    }

    fn connect(&self) -> Option<TcpStream> {
        let socket =
            TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, self.0.port()).into(), PATIENCE).ok()?;
        socket.set_read_timeout(Some(PATIENCE)).ok()?;
        Some(socket)
    }

    fn pid(&self) -> Result<Pid> {
        Pid::from_raw(self.0.id().try_into()?).context("the broker's process id")
    }
}

/// Lets this process and its brokers open as many files as they may, and fails if that is too few for a fleet.
pub fn raise_file_limit(size: usize) -> Result<()> {
    let (maximum, needed) = (getrlimit(Resource::Nofile).maximum, (size * FILES_EACH) as u64);
    ensure!(maximum.is_none_or(|most| most >= needed), "{size} workers need `ulimit -Hn` of {needed}");
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

/// How often this machine has dropped a new connection because the backlog of a listener was full.
pub fn overflows() -> f64 {
    let text = fs::read_to_string("/proc/net/netstat").unwrap_or_default();
    let mut lines = text.lines().map(str::split_whitespace);
    let mut counters = lines.next().into_iter().flatten().zip(lines.next().into_iter().flatten());
    let count =
        counters.find(|(name, _)| *name == "ListenOverflows").and_then(|(_, count)| count.parse().ok());
    count.unwrap_or(f64::NAN)
}
