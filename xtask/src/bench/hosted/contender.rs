//! The two workers.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use celeriac_testkit::{Process, Python, RabbitMq, Vhost, workspace_root};

use crate::bench::programs::{Program, build_release, start_until_ready};
use crate::setup::setup;

/// Who runs the app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contender {
    Celery,
    Celeriac,
    /// A client that runs nothing: how soon a message is here at the soonest.
    Bare,
}

/// Builds celeriac in release mode, and installs Celery.
pub fn build() -> Result<()> {
    setup()?;
    build_release()
}

/// The interpreter, where it finds the app.
pub fn python() -> Command {
    let mut command = Python::find().command();
    command.env("PYTHONPATH", workspace_root().join("benches/hosted"));
    command
}

/// A worker of the app by this build of celeriac.
pub fn hosted_by(celeriac: &Path, url: &str, options: &[&str]) -> Command {
    let mut command = Command::new(celeriac);
    command.arg("--python").arg(python().get_program());
    on_app(command, url, options)
}

fn on_app(mut command: Command, url: &str, options: &[&str]) -> Command {
    let python = python();
    command.args(["-A", "benchapp", "worker", "-n", "w1@%h"]).args(options);
    command.envs(python.get_envs().filter_map(|(name, value)| Some((name, value?)))).env("BROKER", url);
    command
}

impl Contender {
    /// Who is measured, in turn.
    pub const ALL: [Self; 3] = [Self::Celery, Self::Celeriac, Self::Bare];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Celery => "celery",
            Self::Celeriac => "celeriac",
            Self::Bare => "bare",
        }
    }

    /// A worker on this virtual host, with these options.
    pub fn on(self, server: &RabbitMq, vhost: &Vhost, options: &[&str]) -> Command {
        match self {
            Self::Bare => Program::Bare.drain(vhost, server.port()),
            _ => self.worker(&vhost.url(), options),
        }
    }

    /// A worker on this broker, with these options.
    pub fn worker(self, url: &str, options: &[&str]) -> Command {
        if self != Self::Celery {
            return hosted_by(&workspace_root().join("target/release/celeriac"), url, options);
        }
        let mut command = Command::new(python().get_program());
        command.args(["-m", "celery"]);
        on_app(command, url, options)
    }

    /// The same, started and ready, and after how many seconds it was.
    pub fn start(self, url: &str, options: &[&str]) -> Result<(Process, f64)> {
        start_until_ready(&self.worker(url, &[options, &["-l", "info"]].concat()))
    }
}
