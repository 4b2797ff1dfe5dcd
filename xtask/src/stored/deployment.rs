//! An empty broker and a working folder, and the programs of one version on them.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, thread};

use anyhow::{Context, Result, anyhow, ensure};
use celeriac_testkit::{Process, Redis, Vhost, postgres, rabbitmq, workspace_root};
use serde_json::Value;

use super::build::{CELERIAC, HELLO, PERIODIC, Version};
use crate::launcher::{Launcher, finish, start_worker};

pub const DEADLINE: Duration = Duration::from_secs(120);
pub const BROKERS: [&str; 4] = ["rabbitmq", "redis", "sqlite", "postgresql"];
/// In seconds. It is the lifetime of all that would expire.
pub const CENTURY: &str = "3153600000";
/// The program and the command line of a scheduler in Rust, and of one for a Python app.
pub const SCHEDULERS: [(&str, &str); 2] = [(PERIODIC, "beat -l info"), (CELERIAC, "-A shop beat -l info")];

pub enum Server {
    RabbitMq(Vhost),
    Redis(Redis),
    /// The name of the database.
    Postgres(String),
    Sqlite,
}

/// The order of the fields is that of their end.
pub struct Deployment<'a> {
    /// Workers that run until the data is saved. Otherwise those of later parts would clean up after them.
    pub doomed: RefCell<Vec<Process>>,
    pub server: Server,
    pub url: String,
    pub launcher: Launcher,
    version: &'a Version,
}

impl<'a> Deployment<'a> {
    /// Starts one of [`BROKERS`].
    pub fn new(broker: &str, version: &'a Version) -> Self {
        let server = match broker {
            "rabbitmq" => Server::RabbitMq(rabbitmq().vhost()),
            "redis" => Server::Redis(Redis::start()),
            "postgresql" => Server::Postgres(postgres().fresh_database()),
            _ => Server::Sqlite,
        };
        let url = match &server {
            Server::RabbitMq(vhost) => vhost.url(),
            Server::Redis(server) => server.url(0),
            Server::Postgres(database) => postgres().url(database),
            Server::Sqlite => "sqla+sqlite:///broker.sqlite".to_owned(),
        };
        let order = if matches!(server, Server::Postgres(_)) { "?priority_order=highest_first" } else { "" };
        let launcher = Launcher::new(&version.python)
            .env("CELERY_BROKER_URL", format!("{url}{order}"))
            .env("CELERY_WORKER_REVOKE_EXPIRES", CENTURY)
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("PYTHONPATH", apps());
        Deployment { doomed: RefCell::default(), server, url, launcher, version }
    }

    /// Starts a program. Spaces separate the arguments.
    pub fn start(&self, program: &str, line: &str) -> Process {
        Process::start(&self.launcher.command(self.version.programs.join(program), line))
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
        let path = env::join_paths([apps(), self.version.source.join("python")])?;
        finish(&Process::start(self.launcher.python("-m").args(args).env("PYTHONPATH", path)), DEADLINE)
    }

    /// A worker in Rust that is ready.
    pub fn worker(&self, options: &str) -> Process {
        self.worker_of(HELLO, "", options)
    }

    /// A worker of any program that is ready. The `global` options precede the command.
    pub fn worker_of(&self, program: &str, global: &str, options: &str) -> Process {
        let name = if options.contains("-n ") { "" } else { "-n w@released" };
        let line = format!("{global} worker -l info {name} --without-mingle --without-gossip {options}");
        start_worker(&self.launcher.command(self.version.programs.join(program), &line))
    }
}

fn apps() -> PathBuf {
    workspace_root().join("tests/stored/python")
}

/// Does something for each name on a thread of its own, and reports all failures.
pub fn in_parallel(names: &[impl AsRef<str>], work: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
    let (work, mut errors) = (&work, Vec::new());
    thread::scope(|scope| {
        let threads: Vec<_> =
            names.iter().map(AsRef::as_ref).map(|name| (name, scope.spawn(move || work(name)))).collect();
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
