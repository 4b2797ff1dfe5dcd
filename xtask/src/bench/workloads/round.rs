//! One contender on one workload, with an empty broker and an empty store.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result};
use celeriac_testkit::{Process, Proxy, RabbitMq, Redis, Vhost};

use super::catalog::{Contender, Store, Workload};
use super::programs::Programs;
use super::system_calls;
use crate::bench::cpu;
use crate::bench::driver::Figures;
use crate::cargo::output;
use crate::launcher::{Launcher, wait_for_tasks};

const POLL: Duration = Duration::from_millis(5);
/// Enough for children to start, to finish, and to notice that they are idle.
const REST: Duration = Duration::from_secs(3);

pub struct Round<'a> {
    workload: &'a Workload,
    contender: Contender,
    programs: &'a Programs,
    rabbitmq: &'a RabbitMq,
    _vhost: Vhost,
    redis: Redis,
    /// The servers' URLs for a worker, which lead through the proxies. Clients connect directly.
    worker_urls: Vec<(&'static str, String)>,
    _proxies: Vec<(u16, Proxy)>,
    /// Each task appends a byte to this file.
    tally: PathBuf,
    launcher: Launcher,
}

impl<'a> Round<'a> {
    pub fn new(
        workload: &'a Workload,
        contender: Contender,
        programs: &'a Programs,
        rabbitmq: &'a RabbitMq,
        delay: Duration,
    ) -> Self {
        let (launcher, vhost, redis) = (Launcher::new(&programs.python), rabbitmq.vhost(), Redis::start());
        let mut urls = vec![("BROKER", if workload.is_on_redis { redis.url(0) } else { vhost.url() })];
        match workload.store {
            Store::None => {}
            Store::Redis => urls.push(("BACKEND", redis.url(1))),
            Store::Rpc => urls.push(("BACKEND", "rpc://".to_owned())),
        }
        let tally = launcher.files.write("tally", "");
        let launcher = launcher.in_folder("benches/workloads").env("TALLY", &tally);
        let launcher = launcher.envs(urls.clone()).envs(workload.variables.iter().copied());
        let ports = [rabbitmq.port(), redis.port()].into_iter().filter(|_| !delay.is_zero());
        let proxies: Vec<_> = ports.map(|port| (port, Proxy::with_delay(port, delay))).collect();
        let through = |url: String, (port, proxy): &(u16, Proxy)| {
            url.replace(&format!(":{port}/"), &format!(":{}/", proxy.port()))
        };
        let worker_urls =
            urls.into_iter().map(|(name, url)| (name, proxies.iter().fold(url, through))).collect();
        Round {
            workload,
            contender,
            programs,
            rabbitmq,
            _vhost: vhost,
            redis,
            worker_urls,
            _proxies: proxies,
            tally,
            launcher,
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
        let floor = self.script(&format!("celery_client.py floor {count} {}", self.workload.level))?;
        Ok(vec![
            ("tasks/s", tasks / seconds),
            ("CPU a task, us", cpu / tasks * 1e6),
            ("of the servers, us", servers / tasks * 1e6),
            // With its hooks and its log call, in a plain loop.
            ("task alone, us", floor.trim().parse()?),
        ])
    }

    /// What one child calls for a task. Unlike times, these counts repeat.
    pub fn calls(&self) -> Result<Figures> {
        let count = system_calls::LAST as u32 + 50;
        self.fill(count)?;
        let [in_python, log] = ["calls", "strace"].map(|name| self.launcher.files.write(name, ""));
        let mut worker = self.programs.worker(&self.launcher, self.contender, self.workload);
        worker.args(["-c", "1"]).env("CALLS", &in_python);
        let worker = Process::start(&system_calls::traced(&worker, &log));
        self.wait_for(count, &worker)?;
        let [child, others] =
            system_calls::for_a_task(&fs::read_to_string(log)?, &self.tally.to_string_lossy())?;
        Ok(vec![
            ("Python calls in the child", fs::read_to_string(in_python)?.parse()?),
            ("its system calls", child),
            ("those of other processes", others),
        ])
    }

    /// Tasks that arrive one by one, after 100 that do not count.
    pub fn pace(&self, count: u32) -> Result<Figures> {
        self.fill(100)?;
        let worker = self.worker(&[]);
        self.wait_for(100, &worker)?;
        let before = cpu::seconds(worker.id());
        self.script(&format!("celery_client.py pace {count}"))?;
        self.wait_for(100 + count, &worker)?;
        Ok(vec![("CPU a task, us", (cpu::seconds(worker.id()) - before) / f64::from(count) * 1e6)])
    }

    /// `delay().get()` on an idle worker of each of the workload's contenders.
    pub fn round_trips(&self) -> Result<Vec<Figures>> {
        let (mut client, mut workers) = (self.launcher.python("celery_client.py round-trip"), Vec::new());
        for contender in self.workload.contenders {
            let name = format!("{contender:?}");
            workers.push(self.worker_of(*contender, &["-Q", &name, "-n", &name]));
            client.arg(name);
        }
        let figures = |line: &str| {
            let (time, cpu) = line.split_once(' ').context("the client must print two figures")?;
            Ok(vec![("delay().get(), us", time.parse()?), ("the client's CPU time, us", cpu.parse()?)])
        };
        output(&mut client)?.lines().map(figures).collect()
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
        self.script("large_app.py create")?;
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
        self.script("large_app.py create")?;
        let worker = self.worker(&["-c", "1", "--max-tasks-per-child", "1"]);
        let after =
            |count| self.run_large("pages", count, &worker).map(|()| cpu::seconds_with_ended(worker.id()));
        let before = after(2)?;
        Ok(vec![("CPU a task, ms", (after(20)? - before) / 20.0 * 1e3)])
    }

    fn run_large(&self, kind: &str, count: u32, worker: &Process) -> Result<()> {
        let done = u32::try_from(fs::metadata(&self.tally)?.len())?;
        self.script(&format!("large_app.py {kind} {count}"))?;
        self.wait_for(done + count, worker)?;
        thread::sleep(REST);
        Ok(())
    }

    /// Sends the workload's tasks.
    fn fill(&self, count: u32) -> Result<()> {
        let (launcher, peers) = (&self.launcher, &self.programs.peers);
        let mut sender = match self.contender {
            Contender::Taskiq => launcher.command(peers, "taskiq_app.py"),
            Contender::Dramatiq => launcher.command(peers, "dramatiq_app.py"),
            _ => launcher.python(&format!("celery_client.py send {}", self.workload.shape)),
        };
        output(sender.arg(count.to_string())).map(drop)
    }

    /// Runs a script of `benches/workloads`, and returns what it prints.
    fn script(&self, line: &str) -> Result<String> {
        output(&mut self.launcher.python(line))
    }

    fn worker(&self, options: &[&str]) -> Process {
        self.worker_of(self.contender, options)
    }

    fn worker_of(&self, contender: Contender, options: &[&str]) -> Process {
        let mut worker = self.programs.worker(&self.launcher, contender, self.workload);
        Process::start(worker.args(options).envs(self.worker_urls.clone()))
    }

    /// Waits until at least this number of tasks has run, and returns the actual one.
    fn wait_for(&self, tasks: u32, worker: &Process) -> Result<f64> {
        Ok(wait_for_tasks(worker, tasks.into(), POLL, || Ok(fs::metadata(&self.tally)?.len()))? as f64)
    }
}
