//! The schedulers and the broker of a round, and how each fault is injected.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use celeriac_testkit::{Process, Proxy, Signal, eventually, workspace_root};
use serde_json::Value;

use crate::broker::Broker;
use crate::cargo::output;
use crate::files::workspace_file;
use crate::launcher::Launcher;

pub const FROZEN: Duration = Duration::from_secs(30);
const CUT_OFF: Duration = Duration::from_secs(12);
const DEADLINE: Duration = Duration::from_secs(120);
/// The tasks stay, since they are counted.
const LOSE_LEDGERS: &str =
    "for _, key in ipairs(redis.call('KEYS', '*ledger.beat.*')) do redis.call('DEL', key) end";
/// Ten runs a second, so that some faults come within a publish.
pub const ENTRIES: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Killed,
    Frozen,
    CutOff,
    Stopped,
    BrokerRestarted,
    /// One instance at a time is replaced, and the arguments of all entries change.
    Deployed,
    /// Redis loses all keys of the schedulers.
    DataLost,
}

/// Three schedulers, each behind a proxy of its own unless the broker is a file.
pub struct Schedulers<'a> {
    instances: Vec<Process>,
    proxies: Vec<Proxy>,
    broker: Option<Broker>,
    launcher: Launcher,
    python: &'a Path,
    program: &'a Path,
    /// The argument of the entries of new instances.
    release: u32,
    /// The entries at the start, each with the ids of its later forms.
    entries: Vec<Value>,
}

impl<'a> Schedulers<'a> {
    pub fn start(broker: Option<Broker>, [python, program]: [&'a Path; 2]) -> Result<Self> {
        let proxies = broker.iter().flat_map(|broker| [broker.port(); 3]).map(Proxy::start).collect();
        let (instances, launcher, entries) = (Vec::new(), Launcher::new(python), Vec::new());
        launcher.files.write("proj.py", workspace_file("tests/operations/tests/apps/periodic.py"));
        let mut schedulers =
            Schedulers { instances, proxies, broker, launcher, python, program, release: 0, entries };
        schedulers.instances = (0..3).map(|index| schedulers.start_instance(index)).collect();
        schedulers.leader();
        schedulers.entries = schedulers.list()?;
        Ok(schedulers)
    }

    /// Stops the schedulers, and compares the queue with the runs that were due.
    pub fn finish(self) -> Result<Value> {
        let end = now();
        self.wait_until_current()?;
        self.instances.iter().for_each(stop);
        let arguments = [serde_json::to_string(&self.entries)?, end.to_string()];
        Ok(serde_json::from_str(&output(self.command(self.python, None, "proj.py").args(arguments))?)?)
    }

    /// The broker, through the proxy of an instance or directly.
    fn url(&self, instance: Option<usize>) -> String {
        match &self.broker {
            Some(broker) => broker.url(instance.map_or(broker.port(), |index| self.proxies[index].port())),
            None => format!("sqla+sqlite:///{}", self.launcher.files.path().join("broker.db").display()),
        }
    }

    fn command(&self, program: &Path, instance: Option<usize>, line: &str) -> Command {
        let entry = format!("add(str(number), 0.95 + number / 100, args=[{}])", self.release);
        let mut command = self.launcher.command(program, line);
        command.env("CELERY_BROKER_URL", self.url(instance));
        let mut schedule = format!("for number in range({ENTRIES}): {entry}");
        if let Some(Broker::Postgres(_)) = self.broker {
            command.env("PYTHONPATH", workspace_root().join("python"));
            schedule += "\nimport celeriac.postgres";
        }
        command.env("SCHEDULE", schedule);
        command
    }

    fn start_instance(&self, index: usize) -> Process {
        let instance = Process::start(&self.command(self.program, Some(index), "-A proj beat -l info"));
        instance.wait_for_line("sends the tasks of", DEADLINE);
        instance
    }

    /// The instance whose log says that it sends.
    fn leader(&self) -> usize {
        let sends = |instance: &Process| instance.stderr().matches("Sending due task").count();
        let before: Vec<_> = self.instances.iter().map(sends).collect();
        eventually(DEADLINE, "a leader", || {
            self.instances.iter().zip(&before).position(|(one, before)| sends(one) > before + 3)
        })
    }

    fn list(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_str(&output(&mut self.command(self.program, None, "schedule list --json"))?)?)
    }

    /// Waits until a leader sends, and has sent all runs that were due by then. Otherwise the next fault would be blamed
    /// for the backlog of the last one.
    pub fn wait_until_current(&self) -> Result<()> {
        // An earlier question would wait for the schedule too, and could take the turn of the next leader.
        self.leader();
        let (start, deadline) = (now(), now() + DEADLINE.as_secs_f64());
        let next = |entry: &Value| chrono::DateTime::parse_from_rfc3339(entry["next_run"].as_str()?).ok();
        let is_current = |entry: &Value| next(entry).is_some_and(|next| next.timestamp() as f64 > start);
        while !self.list()?.iter().all(is_current) {
            anyhow::ensure!(now() < deadline, "the schedulers have not caught up");
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    /// Starts each new instance before it stops an old one.
    fn replace_all(&mut self) -> Result<()> {
        for index in 0..self.instances.len() {
            let new = self.start_instance(index);
            // The first one has to take part before an old one ends, like a pod that must be ready.
            let is_listed = |entries: &Vec<Value>| self.release == 0 || index > 0 || entries.len() > ENTRIES;
            eventually(DEADLINE, "the new version", || self.list().ok().filter(is_listed));
            stop(&std::mem::replace(&mut self.instances[index], new));
        }
        for form in self.list()? {
            for entry in self.entries.iter_mut().filter(|entry| entry["name"] == form["name"]) {
                let mut forms = entry["forms"].as_array().cloned().unwrap_or_default();
                forms.push(form["id"].clone());
                entry["forms"] = forms.into();
            }
        }
        Ok(())
    }

    pub fn inject(&mut self, fault: Fault) -> Result<()> {
        let index = self.leader();
        // Not right after a run.
        thread::sleep(Duration::from_secs_f64(now().fract() * 1000.0 % 0.3));
        let leader = &self.instances[index];
        match fault {
            Fault::Killed => leader.kill(),
            Fault::Stopped => stop(leader),
            Fault::Frozen => {
                leader.signal_group(Signal::STOP);
                thread::sleep(FROZEN);
                leader.signal_group(Signal::CONT);
            }
            Fault::CutOff => {
                self.proxies[index].stall(true);
                thread::sleep(CUT_OFF);
                self.proxies[index].stall(false);
            }
            Fault::BrokerRestarted => self.broker.iter().for_each(Broker::restart),
            Fault::Deployed => {
                self.release += 1;
                self.replace_all()?;
            }
            Fault::DataLost => {
                if let Some(Broker::Redis(server)) = &self.broker {
                    server.cli(&["EVAL", LOSE_LEDGERS, "0"]);
                }
            }
        }
        if matches!(fault, Fault::Killed | Fault::Stopped) {
            self.instances[index] = self.start_instance(index);
        }
        Ok(())
    }
}

fn stop(instance: &Process) {
    instance.signal(Signal::TERM);
    instance.wait(DEADLINE);
}

pub fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}
