//! An empty broker and a working folder, and the programs of one version on them.

use std::path::Path;
use std::rc::Rc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use celeriac_testkit::{Process, Redis, Vhost, rabbitmq, workspace_root};
use serde_json::Value;

use super::build::{CELERIAC, HELLO, PERIODIC};
use crate::launcher::{Launcher, finish, start_worker};

pub const DEADLINE: Duration = Duration::from_secs(120);
/// The brokers that have ledgers.
pub const BROKERS: [&str; 3] = ["rabbitmq", "redis", "sqlite"];
/// The program and the command line of a scheduler in Rust, and of one for a Python app.
pub const SCHEDULERS: [(&str, &str); 2] = [(PERIODIC, "beat -l info"), (CELERIAC, "-A shop beat -l info")];

pub enum Server {
    RabbitMq(Vhost),
    Redis(Redis),
    Sqlite,
}

#[derive(Clone)]
pub struct Deployment<'a> {
    pub server: Rc<Server>,
    pub launcher: Launcher,
    pub programs: &'a Path,
}

impl<'a> Deployment<'a> {
    /// Starts one of [`BROKERS`].
    pub fn new(broker: &str, programs: &'a Path, python: &Path) -> Self {
        let server = match broker {
            "rabbitmq" => Server::RabbitMq(rabbitmq().vhost()),
            "redis" => Server::Redis(Redis::start()),
            _ => Server::Sqlite,
        };
        let url = match &server {
            Server::RabbitMq(vhost) => vhost.url(),
            Server::Redis(server) => server.url(0),
            Server::Sqlite => "sqla+sqlite:///broker.sqlite".to_owned(),
        };
        let launcher = Launcher::new(python)
            .env("CELERY_BROKER_URL", url)
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("PYTHONPATH", workspace_root().join("tests/stored/python"));
        Deployment { server: Rc::new(server), launcher, programs }
    }

    /// Starts a program. Spaces separate the arguments.
    pub fn start(&self, program: &str, line: &str) -> Process {
        Process::start(&self.launcher.command(self.programs.join(program), line))
    }

    /// What a program prints.
    pub fn run(&self, program: &str, line: &str) -> Result<String> {
        finish(&self.start(program, line), DEADLINE).with_context(|| format!("{program} {line}"))
    }

    /// The rows that a command of `celeriac` prints as JSON.
    pub fn list(&self, command: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_str(&self.run(CELERIAC, &format!("{command} list --json"))?)?)
    }

    /// Runs a module of `tests/stored/python`, and returns what it prints.
    pub fn script(&self, args: &[&str]) -> Result<String> {
        finish(&Process::start(self.launcher.python("-m").args(args)), DEADLINE)
    }

    /// A worker in Rust that is ready.
    pub fn worker(&self, options: &str) -> Process {
        self.worker_of(HELLO, "", options)
    }

    /// A worker of any program that is ready. The `global` options precede the command.
    pub fn worker_of(&self, program: &str, global: &str, options: &str) -> Process {
        let line =
            format!("{global} worker -l info -n w@released --without-mingle --without-gossip {options}");
        start_worker(&self.launcher.command(self.programs.join(program), &line))
    }
}

/// Does something for all [`BROKERS`] at once.
pub fn on_each_broker(work: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
    in_parallel(&BROKERS, work)
}

/// Does something for each name on a thread of its own, and reports all failures.
pub fn in_parallel(names: &[&str], work: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
    let (work, mut errors) = (&work, Vec::new());
    thread::scope(|scope| {
        let threads: Vec<_> = names.iter().map(|name| (name, scope.spawn(move || work(name)))).collect();
        for (name, thread) in threads {
            if let Err(error) = thread.join().unwrap_or_else(|_| Err(anyhow!("see above"))) {
                errors.push(format!("{name}: {error:#}"));
            }
        }
    });
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Checks that an object has all fields of an earlier one. It may have more.
pub fn keeps_fields(earlier: &Value, later: &Value) -> Result<()> {
    for (name, value) in earlier.as_object().context("an object")? {
        ensure!(later[name] == *value, "{name} has changed: {earlier} is now {later}");
    }
    Ok(())
}
