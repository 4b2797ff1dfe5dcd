//! Real workers on a broker of their own, and what they have logged.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{Process, Python, Signal, TempDir, workspace_root};
use rustix::process::{Pid, setpriority_pgrp};

use super::contender::Contender;
use super::log::{self, Entry, Log};
use super::plan::{Fleet, Plan};
use super::server::Server;
use crate::bench::cpu;
use crate::cargo::succeeds;

/// The workers' nice value. The benchmark and its client go first, and so does the broker where sessions have no shares.
const NICE: i32 = 19;
/// A fleet is given up when the machine has fewer MiB left.
const SPARE_MEMORY: f64 = 1000.0;

/// Processes that are killed when this is dropped.
pub struct Swarm<'a> {
    pub plan: &'a Plan,
    pub fleet: &'a Fleet,
    /// All that were ever started, by their numbers.
    pub workers: Vec<Worker>,
    pub counts: Counts,
    /// Where new workers find the broker.
    pub url: String,
    pub server: Server,
    logs: PathBuf,
    keys: TempDir,
}

/// The lines of all logs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub takeovers: usize,
    pub disconnects: usize,
    /// Reports of workers that were killed or stopped.
    pub losses: usize,
    /// The time of the latest.
    pub last_loss: f64,
    /// Lines that a settled fleet does not log.
    pub unrest: usize,
    pub succeeded: usize,
    pub discarded: usize,
    pub decided: usize,
    pub winners: usize,
}

pub struct Worker {
    pub process: Process,
    log: Log,
    /// It was neither killed nor stopped.
    pub is_alive: bool,
    pub ready_at: Option<f64>,
    /// The term of its leader, and whether that is the worker itself.
    pub term: Option<(String, bool)>,
    /// Its witness's last answer.
    pub knows: Option<String>,
    /// How often another has reported it lost while it was alive.
    pub false_reports: usize,
    pub succeeded: usize,
    cpu: f64,
}

impl Worker {
    pub fn leads(&self) -> bool {
        matches!(self.term, Some((_, true)))
    }
}

impl<'a> Swarm<'a> {
    /// Starts the broker. `label` names the folder of logs that are kept.
    pub fn new(plan: &'a Plan, fleet: &'a Fleet, label: &str) -> Result<Self> {
        let keys = TempDir::new();
        let name = format!("{}-{}-{}-{label}", fleet.contender.name(), fleet.broker, fleet.size);
        let logs = plan.logs.as_deref().unwrap_or(keys.path()).join(name);
        fs::create_dir_all(&logs)?;
        if fleet.contender == Contender::Signed {
            let mut openssl = Command::new("openssl");
            openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=app"]);
            openssl.args(["-keyout", "app.key", "-out", "app.pem"]).current_dir(keys.path());
            ensure!(succeeds(&mut openssl), "openssl makes no key");
        }
        let server = Server::start(fleet.broker, fleet.size, plan.backlog);
        Ok(Self {
            plan,
            fleet,
            workers: Vec::new(),
            counts: Counts::default(),
            url: server.url(),
            server,
            logs,
            keys,
        })
    }

    /// Starts more workers at once.
    pub fn add(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.add_with(&[]))
    }

    /// Starts one with further options.
    pub fn add_with(&mut self, options: &[&str]) -> Result<()> {
        let number = self.workers.len();
        let path = self.logs.join(format!("w{number}.log"));
        fs::write(&path, "")?;
        let mut command = self.plan.programs.worker(self.fleet.contender, &self.url, self.keys.path())?;
        let process =
            Process::start(command.args(["-n", &format!("w{number}@bench"), "-f"]).arg(&path).args(options));
        // By its group, which has all threads that it may have started meanwhile.
        setpriority_pgrp(Some(Pid::from_raw(process.id().try_into()?).context("a process id")?), NICE)?;
        self.workers.push(Worker {
            process,
            log: Log::new(path),
            is_alive: true,
            ready_at: None,
            term: None,
            knows: None,
            false_reports: 0,
            succeeded: 0,
            cpu: 0.0,
        });
        Ok(())
    }

    /// Ends so many live workers with a signal: those whose number and leadership have the lowest rank.
    pub fn remove<R: Ord>(&mut self, count: usize, signal: Signal, rank: fn(usize, bool) -> R) -> Result<()> {
        // Reports up to now are false ones.
        self.read()?;
        let mut alive: Vec<_> = self.workers.iter_mut().enumerate().filter(|(_, one)| one.is_alive).collect();
        alive.sort_by_key(|(number, worker)| rank(*number, worker.leads()));
        for (_, worker) in alive.into_iter().take(count) {
            (worker.is_alive, worker.cpu) = (false, cpu::own(worker.process.id()));
            worker.process.signal(signal);
        }
        Ok(())
    }

    pub fn alive(&self) -> impl Iterator<Item = &Worker> {
        self.workers.iter().filter(|worker| worker.is_alive)
    }

    pub fn ready(&self) -> usize {
        self.alive().filter(|worker| worker.ready_at.is_some()).count()
    }

    /// When the last of the live workers was ready, if all are.
    pub fn ready_at(&self) -> Option<f64> {
        self.alive().try_fold(0.0, |last: f64, worker| Some(last.max(worker.ready_at?)))
    }

    /// The CPU seconds of all workers so far.
    pub fn cpu(&self) -> f64 {
        self.workers.iter().map(|one| if one.is_alive { cpu::own(one.process.id()) } else { one.cpu }).sum()
    }

    /// Starts Celery's client, `benches/chatter/fleet_client.py`, with these words.
    pub fn client(&self, words: &str) -> Process {
        let mut python = Python::find().command();
        python.arg(workspace_root().join("benches/chatter/fleet_client.py")).arg(self.server.url());
        // A client needs the package for PostgreSQL.
        python.env("PYTHONPATH", workspace_root().join("python"));
        Process::start(python.args(words.split(' ')))
    }

    /// Reads the logs until something is true. Returns whether that was in time.
    pub fn wait(&mut self, limit: Duration, mut is_done: impl FnMut(&Self) -> bool) -> Result<bool> {
        let begun = Instant::now();
        loop {
            self.read()?;
            if is_done(self) {
                return Ok(true);
            }
            let Some(left) = limit.checked_sub(begun.elapsed()) else { return Ok(false) };
            // Each reading visits all workers, which must not become the load.
            thread::sleep(left.min(Duration::from_millis(100 + self.fleet.size as u64 / 3)));
        }
    }

    /// Reads the logs for a time.
    pub fn watch(&mut self, time: Duration) -> Result<()> {
        self.wait(time, |_| false).map(drop)
    }

    /// Kills all workers at once, so that none sees the others go.
    pub fn kill_all(&self) {
        self.workers.iter().for_each(|worker| worker.process.signal(Signal::KILL));
    }

    /// Reads what is new in the logs. Fails when a live worker has ended, or memory runs out.
    pub fn read(&mut self) -> Result<()> {
        for number in 0..self.workers.len() {
            let text = self.workers[number].log.read();
            let mut last_loss = None;
            for (line, entry) in text.lines().filter_map(|line| Some((line, log::entry(line)?))) {
                if matches!(entry, Entry::Lost(lost) if self.workers.get(lost).is_some_and(|one| !one.is_alive))
                {
                    last_loss = Some(line);
                }
                self.count(number, line, &entry);
            }
            self.counts.last_loss = self.counts.last_loss.max(last_loss.and_then(log::time).unwrap_or(0.0));
            let worker = &self.workers[number];
            if let Some(status) = worker.process.exit_status().filter(|_| worker.is_alive) {
                let log = worker.process.log() + &fs::read_to_string(&worker.log.path)?;
                let lines: Vec<&str> = log.lines().collect();
                bail!(
                    "w{number} ended with {status}:\n{}",
                    lines[lines.len().saturating_sub(20)..].join("\n")
                );
            }
        }
        ensure!(cpu::available_memory().is_none_or(|left| left > SPARE_MEMORY), "the memory is nearly full");
        Ok(())
    }

    fn count(&mut self, number: usize, line: &str, entry: &Entry<'_>) {
        let (counts, worker) = (&mut self.counts, &mut self.workers[number]);
        let is_calm =
            matches!(entry, Entry::Knows(_) | Entry::Succeeded | Entry::Discarded | Entry::Elected(_));
        counts.unrest += usize::from(worker.is_alive && !is_calm);
        match *entry {
            Entry::Ready => worker.ready_at = log::time(line),
            Entry::Lost(lost) => match self.workers.get_mut(lost) {
                Some(lost) if lost.is_alive => lost.false_reports += 1,
                _ => counts.losses += 1,
            },
            Entry::Leads(term) => {
                counts.takeovers += 1;
                worker.term = Some((term.to_owned(), true));
            }
            Entry::Follows(term) => worker.term = Some((term.to_owned(), false)),
            Entry::Disconnected => counts.disconnects += 1,
            Entry::Joins => {}
            Entry::Knows(known) => worker.knows = Some(known.to_owned()),
            Entry::Succeeded => {
                counts.succeeded += 1;
                worker.succeeded += 1;
            }
            Entry::Discarded => counts.discarded += 1,
            Entry::Elected(has_won) => {
                counts.decided += 1;
                counts.winners += usize::from(has_won);
            }
        }
    }
}

impl Drop for Swarm<'_> {
    fn drop(&mut self) {
        self.kill_all();
        // It would close their connections for minutes, and take the CPU time that they need to end.
        self.server.kill();
    }
}
