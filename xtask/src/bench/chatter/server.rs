//! The broker of a fleet, and what can happen to it. No question waits for long, because it may be overloaded.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, RabbitMq, Redis, RedisCluster, Signal};
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, PidfdGetfdFlags, Resource, Rlimit, getrlimit, kill_process, pidfd_getfd, pidfd_open,
    setrlimit,
};

use super::amqp;
use super::postgres::Database;
use crate::bench::cpu;
use crate::broker::Broker;

/// A broker that takes longer to serve a new client is overloaded.
const PROMPT: Duration = Duration::from_secs(1);
/// How long a question waits for each answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Workers have two or three sockets each, and more while they reconnect.
const FILES_EACH: usize = 8;

/// A broker in a session of its own. Linux then gives it as much CPU time as all workers together.
/// That needs `sched_autogroup`. PostgreSQL gives each of its processes one, and PgBouncer has none.
pub enum Server {
    Broker(Broker),
    Postgres(Box<Database>),
}

impl Server {
    /// The names on the command line.
    pub fn names() -> Vec<&'static str> {
        [&Broker::NAMES[..], &Database::NAMES, &["redis-cluster"]].concat()
    }

    /// A `backlog` of 0 leaves the broker's default.
    pub fn start(name: &str, size: usize, backlog: usize) -> Self {
        if Database::NAMES.contains(&name) {
            return Self::Postgres(Box::new(Database::start(name, size)));
        }
        if name.starts_with("redis") {
            let clients = (size * FILES_EACH).max(10_000);
            let mut options = format!("--appendonly no --maxclients {clients}");
            if backlog > 0 {
                options += &format!(" --tcp-backlog {backlog}");
            }
            let start = |more: &[&str]| {
                Redis::start_in_session(&[more, &Vec::from_iter(options.split(' '))].concat())
            };
            return Self::Broker(match name {
                "redis" => Broker::Redis(start(&[])),
                _ => Broker::Cluster(RedisCluster::start_with(start)),
            });
        }
        // One of these options replaces the defaults of all.
        let options =
            [&format!("backlog = {backlog}"), "nodelay = true", "linger.on = true", "linger.timeout = 0"];
        let lines = options.map(|option| format!("tcp_listen_options.{option}\n")).concat();
        Self::Broker(Broker::RabbitMq(Box::new(RabbitMq::start_in_session(if backlog > 0 {
            &lines
        } else {
            ""
        }))))
    }

    /// The id of the process that accepts the connections.
    pub fn id(&self) -> u32 {
        match self {
            Self::Broker(broker) => broker.id(),
            Self::Postgres(database) => {
                database.pooler.as_ref().map_or(database.server.postgres.id(), Process::id)
            }
        }
    }

    pub fn port(&self) -> u16 {
        match self {
            Self::Broker(broker) => broker.port(),
            Self::Postgres(database) => database.port,
        }
    }

    pub fn url(&self) -> String {
        self.url_by(self.port())
    }

    /// What a client is told, to reach it by this port.
    pub fn url_by(&self, port: u16) -> String {
        match self {
            Self::Broker(broker) => broker.url(port),
            Self::Postgres(database) => database.url(port),
        }
    }

    /// Its CPU seconds so far, with those of a pooler.
    pub fn cpu(&self) -> f64 {
        match self {
            Self::Broker(broker) => cpu::own(broker.id()),
            Self::Postgres(database) => {
                database.server.cpu() + database.pooler.as_ref().map_or(0.0, |pooler| cpu::own(pooler.id()))
            }
        }
    }

    /// Its MiB. The processes of PostgreSQL share most of theirs.
    pub fn memory(&self) -> f64 {
        match self {
            Self::Broker(broker) => cpu::resident_alone(broker.id()).unwrap_or(f64::NAN),
            Self::Postgres(database) => cpu::proportional_together(database.server.postgres.id()),
        }
    }

    /// Stops its processes, or lets them go on. A pooler keeps running.
    pub fn set_frozen(&self, is_frozen: bool) -> Result<()> {
        match self {
            Self::Broker(broker) => {
                kill_process(pid(broker.id())?, if is_frozen { Signal::STOP } else { Signal::CONT })?;
            }
            Self::Postgres(database) if is_frozen => database.server.postgres.freeze(),
            Self::Postgres(database) => database.server.postgres.thaw(),
        }
        Ok(())
    }

    pub fn kill(&self) {
        match self {
            Self::Broker(broker) => broker.kill(),
            Self::Postgres(database) => database.server.postgres.crash(),
        }
    }

    /// Shuts down the broker's side of every connection, as a failing network does. Returns their number.
    ///
    /// A proxy would take much of the CPU time, and RabbitMQ's own command closes one connection after another.
    pub fn cut(&self) -> Result<usize> {
        let mut connections = Vec::new();
        for process in cpu::family(self.id()) {
            connections.extend(connections_of(process, self.port())?);
        }
        Ok(connections.iter().filter(|socket| socket.shutdown(Shutdown::Both).is_ok()).count())
    }

    /// Fails unless it serves a new client promptly. RabbitMQ must also have a consumer for each worker.
    pub fn check(&self, workers: usize) -> Result<()> {
        let begun = Instant::now();
        if let Self::Postgres(database) = self {
            ensure!(database.answers(PATIENCE), "the broker does not answer");
        } else if let Self::Broker(Broker::Redis(_) | Broker::Cluster(_)) = self {
            ensure!(self.ask_redis("PING").contains("PONG"), "the broker does not answer");
        } else {
            let consumers = self.connect().and_then(|mut socket| amqp::consumers(&mut socket));
            let consumers = consumers.context("the broker does not answer")?;
            ensure!(consumers >= workers, "{consumers} of {workers} consume");
        }
        ensure!(begun.elapsed() < PROMPT, "the broker answers after {:.1?}", begun.elapsed());
        Ok(())
    }

    /// The answer of Redis. It is empty if there is none in time, and for other brokers.
    pub fn ask_redis(&self, command: &str) -> String {
        let mut answer = String::new();
        if let Self::Broker(Broker::Redis(_) | Broker::Cluster(_)) = self
            && let Some(mut socket) = self.connect()
            && socket.write_all(format!("{command}\r\nQUIT\r\n").as_bytes()).is_ok()
        {
            let _ = socket.read_to_string(&mut answer);
        }
        answer
    }

    fn connect(&self) -> Option<TcpStream> {
        let socket = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, self.port()).into(), PATIENCE).ok()?;
        socket.set_read_timeout(Some(PATIENCE)).ok()?;
        Some(socket)
    }
}

/// Copies of the connections that a process has accepted on a port. One that has ended has none.
fn connections_of(id: u32, port: u16) -> Result<Vec<TcpStream>> {
    let process = match pidfd_open(pid(id)?, PidfdFlags::empty()) {
        Err(Errno::SRCH) => return Ok(Vec::new()),
        opened => opened?,
    };
    let mut connections = Vec::new();
    for entry in fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten() {
        let number = entry.file_name().to_string_lossy().parse()?;
        let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            Err(Errno::BADF | Errno::SRCH) => continue,
            copy => TcpStream::from(copy.context("cannot reach the broker's sockets with pidfd_getfd")?),
        };
        if socket.local_addr().is_ok_and(|own| own.port() == port) && socket.peer_addr().is_ok() {
            connections.push(socket);
        }
    }
    Ok(connections)
}

fn pid(id: u32) -> Result<Pid> {
    Pid::from_raw(id.try_into()?).context("the broker's process id")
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
