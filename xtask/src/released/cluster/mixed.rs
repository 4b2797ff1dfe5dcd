//! A broker, and workers of two versions on it.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use celeriac_testkit::{Process, eventually};
use serde_json::Value;

use crate::broker::Broker;
use crate::cargo::output;
use crate::launcher::start_worker;

/// How long a cluster may take to notice something.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// A broker of its own, and the program `hello` of each version, the one whose workers come first before the other.
pub struct MixedCluster<'a> {
    broker: Broker,
    programs: [&'a Path; 2],
    python: &'a Path,
}

impl<'a> MixedCluster<'a> {
    /// Starts the broker.
    pub fn start(broker: &str, programs: [&'a Path; 2], python: &'a Path) -> Self {
        MixedCluster { broker: Broker::start(broker), programs, python }
    }

    /// The broker's name.
    pub fn title(&self) -> &'static str {
        self.broker.title()
    }

    fn url(&self) -> String {
        self.broker.url(self.broker.port())
    }

    /// A worker that is ready. Those with odd numbers are of the first version, the others of the second.
    pub fn worker(&self, number: usize, options: &[&str]) -> Process {
        let mut command = self.hello(self.programs[(number + 1) % 2]);
        start_worker(
            command.args(["worker", "--loglevel", "debug", "--hostname", &name(number)]).args(options),
        )
    }

    fn hello(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.args(["--no-color", "--broker", &self.url()]);
        if let Broker::Redis(server) = &self.broker {
            command.args(["--result-backend", &server.url(1)]);
        }
        command
    }

    /// What the command line of the second version prints.
    pub fn run(&self, args: &[&str]) -> Result<String> {
        output(self.hello(self.programs[1]).args(args))
    }

    /// Asks workers by their numbers; the answers are by name.
    pub fn inspect(&self, question: &str, numbers: &[usize]) -> Result<BTreeMap<String, Value>> {
        let names = numbers.iter().copied().map(name).collect::<Vec<_>>().join(",");
        let answers =
            self.run(&["inspect", question, "--json", "--timeout", "10", "--destination", &names])?;
        serde_json::from_str(&answers).context(answers)
    }

    /// Waits until these workers follow one lead and have the same roster of this size. Returns the lead's name.
    pub fn lead(&self, numbers: &[usize], size: usize) -> String {
        eventually(DEADLINE, &format!("workers {numbers:?} agree on {size} members"), || {
            let standings = self.inspect("cluster", numbers).ok()?;
            let first = standings.values().next()?;
            let agree = ["lead", "term", "version", "digest", "watchers", "members"]
                .iter()
                .all(|key| standings.values().all(|standing| standing[key] == first[key]));
            let is_complete = standings.len() == numbers.len() && first["members"] == size;
            first["lead"].as_str().filter(|_| agree && is_complete).map(str::to_owned)
        })
    }

    /// Waits until the leader has named this worker as a watcher, which makes it the successor.
    pub fn wait_until_watching(&self, number: usize) {
        eventually(DEADLINE, &format!("worker {number} watches"), || {
            let standings = self.inspect("cluster", &[number]).ok()?;
            let watchers = standings.get(&name(number))?["watchers"].as_array()?;
            watchers.contains(&name(number).into()).then_some(())
        });
    }

    /// Has every worker stand for an election whose winner calls `tasks.add`, by Celery's own client.
    pub fn elect(&self, id: &str) -> Result<()> {
        let script = format!(
            "from celery import Celery\napp = Celery(broker='{}')\n\
             app.control.election('{id}', 'task', app.signature('tasks.add', (1, 2)))",
            self.url()
        );
        output(Command::new(self.python).args(["-c", &script])).map(drop)
    }
}

/// The name of a worker.
pub fn name(number: usize) -> String {
    format!("w{number}@test")
}
