//! One contender on one workload, with an empty broker and an empty store.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, Proxy, RabbitMq, Redis, TempDir, Vhost, workspace_root};

use super::catalog::{Contender, Store, Workload};
use super::programs::Programs;
use crate::bench::cpu;
use crate::bench::driver::Figures;
use crate::cargo::output;

const POLL: Duration = Duration::from_millis(5);
/// Enough for children to start, to finish, and to notice that they are idle.
const REST: Duration = Duration::from_secs(3);
const DEADLINE: Duration = Duration::from_secs(600);

pub struct Site<'a> {
    workload: &'a Workload,
    contender: Contender,
    programs: &'a Programs,
    rabbitmq: &'a RabbitMq,
    vhost: Vhost,
    redis: Redis,
    /// The ports of the servers, each with the network between it and the worker.
    network: Vec<(u16, Proxy)>,
    /// Each task appends a byte to this file.
    tally: PathBuf,
    _files: TempDir,
}

impl<'a> Site<'a> {
    pub fn new(
        workload: &'a Workload,
        contender: Contender,
        programs: &'a Programs,
        rabbitmq: &'a RabbitMq,
        delay: Duration,
    ) -> Self {
        let (files, vhost, redis) = (TempDir::new(), rabbitmq.vhost(), Redis::start());
        let ports = [rabbitmq.port(), redis.port()].into_iter().filter(|_| !delay.is_zero());
        Site {
            network: ports.map(|port| (port, Proxy::with_delay(port, delay))).collect(),
            workload,
            contender,
            programs,
            rabbitmq,
            vhost,
            redis,
            tally: files.write("tally", ""),
            _files: files,
        }
    }

    /// Fills the queue, and has a worker run its tasks. The first and the last tenth do not count.
    pub fn drain(&self, count: u32) -> Result<Figures> {
        self.fill(count)?;
        let worker = self.worker(&[]);
        let mark = |tasks: u32| -> Result<[f64; 3]> {
            let done = self.wait_for(tasks, &worker)?;
            Ok([
                done,
                cpu::seconds(worker.id()),
                cpu::seconds(self.rabbitmq.id()) + cpu::own(self.redis.id()),
            ])
        };
        // The tasks that send others are at the head of the queue, and must be part of what is measured.
        let warm_up = if self.workload.shape == "fan-out" { 1 } else { count / 10 };
        let (first, start) = (mark(warm_up)?, Instant::now());
        let (last, seconds) = (mark(count / 10 * 9)?, start.elapsed().as_secs_f64());
        self.wait_for(count / 50 * 50, &worker)?; // the largest shape has 50 tasks
        let [tasks, cpu, servers] = [0, 1, 2].map(|index| last[index] - first[index]);
        drop(worker);
        Ok(vec![
            ("tasks/s", tasks / seconds),
            ("CPU a task, us", cpu / tasks * 1e6),
            ("of the servers, us", servers / tasks * 1e6),
            // With its hooks and its log call, in a plain loop.
            ("task alone, us", self.ask(&["floor", &count.to_string(), self.workload.level])?),
        ])
    }

    /// Tasks that arrive one by one, after 100 that do not count.
    pub fn pace(&self, count: u32) -> Result<Figures> {
        self.fill(100)?;
        let worker = self.worker(&[]);
        self.wait_for(100, &worker)?;
        let before = cpu::seconds(worker.id());
        output(self.here(&mut self.programs.client(&["pace", &count.to_string()])))?;
        self.wait_for(100 + count, &worker)?;
        Ok(vec![("CPU a task, us", (cpu::seconds(worker.id()) - before) / f64::from(count) * 1e6)])
    }

    /// `delay().get()` on an idle worker of each of the workload's contenders.
    pub fn round_trips(&self) -> Result<Vec<Figures>> {
        let (mut client, mut workers) = (self.programs.client(&["round-trip"]), Vec::new());
        for contender in self.workload.contenders {
            let name = format!("{contender:?}");
            workers.push(self.worker_of(*contender, &["-Q", &name, "-n", &name]));
            client.arg(name);
        }
        let figures = |line: &str| {
            let (time, cpu) = line.split_once(' ').context("the client must print two figures")?;
            Ok(vec![("delay().get(), us", time.parse()?), ("the client's CPU time, us", cpu.parse()?)])
        };
        output(self.here(&mut client))?.lines().map(figures).collect()
    }

    /// All processes of a worker with four children, after 1,000 tasks.
    pub fn memory(&self) -> Result<Figures> {
        self.fill(1000)?;
        let worker = self.worker(&["-c", "4"]);
        self.wait_for(1000, &worker)?;
        Ok(vec![("PSS, MiB", cpu::proportional_together(worker.id()))])
    }

    /// All processes of the large app with 16 children.
    pub fn large_memory(&self) -> Result<Figures> {
        self.large_client(&["create"])?;
        let worker = self.worker(&["-c", "16"]);
        let after = |kind, count| {
            self.run_large(kind, count, &worker).map(|()| cpu::proportional_together(worker.id()))
        };
        let (started, used) = (after("pages", 1)?, after("pages", 800)?);
        after("collect", 16)?;
        Ok(vec![
            ("PSS at the start, MiB", started),
            ("after 800 tasks", used),
            ("after a large query", after("export", 16)?),
        ])
    }

    /// A task of the large app, with the start and the end of its child.
    pub fn new_child(&self) -> Result<Figures> {
        self.large_client(&["create"])?;
        let worker = self.worker(&["-c", "1", "--max-tasks-per-child", "1"]);
        let after =
            |count| self.run_large("pages", count, &worker).map(|()| cpu::seconds_with_ended(worker.id()));
        let before = after(2)?;
        Ok(vec![("CPU a task, ms", (after(20)? - before) / 20.0 * 1e3)])
    }

    fn run_large(&self, kind: &str, count: u32, worker: &Process) -> Result<()> {
        let done = u32::try_from(fs::metadata(&self.tally)?.len())?;
        self.large_client(&[kind, &count.to_string()])?;
        self.wait_for(done + count, worker)?;
        thread::sleep(REST);
        Ok(())
    }

    fn large_client(&self, arguments: &[&str]) -> Result<()> {
        output(self.here(&mut self.programs.script("large_app.py", arguments))).map(drop)
    }

    fn fill(&self, count: u32) -> Result<()> {
        output(self.here(&mut self.programs.sender(self.contender, self.workload, count))).map(drop)
    }

    fn worker(&self, options: &[&str]) -> Process {
        self.worker_of(self.contender, options)
    }

    fn worker_of(&self, contender: Contender, options: &[&str]) -> Process {
        let mut worker = self.programs.worker(contender, self.workload);
        self.here(worker.args(options));
        for (name, url) in self.urls() {
            let through = |url: String, (port, proxy): &(u16, Proxy)| {
                url.replace(&format!(":{port}/"), &format!(":{}/", proxy.port()))
            };
            worker.env(name, self.network.iter().fold(url, through));
        }
        Process::start(&worker)
    }

    fn ask(&self, arguments: &[&str]) -> Result<f64> {
        Ok(output(self.here(&mut self.programs.client(arguments)))?.trim().parse()?)
    }

    /// Returns how many tasks have run, once these are so many.
    fn wait_for(&self, tasks: u32, worker: &Process) -> Result<f64> {
        let start = Instant::now();
        loop {
            let done = fs::metadata(&self.tally)?.len();
            if done >= tasks.into() {
                return Ok(done as f64);
            }
            let goes_on = worker.exit_status().is_none() && start.elapsed() < DEADLINE;
            ensure!(goes_on, "{:?} has run only {done} tasks:\n{}", self.contender, worker.log());
            thread::sleep(POLL);
        }
    }

    fn urls(&self) -> impl Iterator<Item = (&'static str, String)> {
        let broker = if self.workload.is_on_redis { self.redis.url(0) } else { self.vhost.url() };
        let backend = match self.workload.store {
            Store::None => None,
            Store::Redis => Some(self.redis.url(1)),
            Store::Rpc => Some("rpc://".to_owned()),
        };
        [("BROKER", broker)].into_iter().chain(backend.map(|url| ("BACKEND", url)))
    }

    fn here<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command.current_dir(workspace_root().join("benches/workloads"));
        command.env("TALLY", &self.tally).env("C_FORCE_ROOT", "1");
        command.envs(self.urls()).envs(self.workload.variables.iter().copied())
    }
}
