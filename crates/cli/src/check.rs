//! `check`: reports whether the worker of a Python app would work, without starting it (`docs/guides/check.md`).
//!
//! | file | purpose |
//! |---|---|
//! | `options` | reads the command line |
//! | `process`, `*.py` | the process that has loaded the app, and what only it can examine |
//! | `app` | what the worker's start says about the app |
//! | `health` | the address and the file of health checks |
//! | `uses` | what the worker would do on a broker |
//! | `broker`, `tls`, `rights`, `rabbitmq`, `limits`, `postgres`, `requests` | whether the brokers allow that |
//! | `eviction` | whether a full Redis deletes queues |
//! | `cluster_limits` | the limit store, and running workers that ignore the tasks' limits |
//! | `store` | the result store and the fast paths |
//! | `defaults` | the mode of delivery and the cures, with their trade-offs |
//! | `findings`, `output` | the result, as text or as JSON |

mod app;
mod broker;
mod cluster_limits;
mod defaults;
mod eviction;
mod findings;
mod health;
mod limits;
pub mod options;
mod output;
mod postgres;
mod process;
mod rabbitmq;
mod requests;
mod rights;
mod store;
mod tls;
mod uses;

use std::process::ExitCode;

use anyhow::Context;
use celeriac::cli::parts;
use rustix::process::Pid;

use self::findings::{Area, Findings};
use self::options::Options;
use self::process::{AppProcess, NotLoaded, Source};
use crate::python::{self, Globals, Stop, inherited, plugin};

/// A second name of this command. If the app adds its own `check` to Celery, that one runs under the name `check`.
pub const OTHER_NAME: &str = "check-worker";

/// Runs a command line, whose command is at this position.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let may_be_hidden = words[at] != OTHER_NAME;
    if may_be_hidden && plugin::is_installed(words, at) {
        return python::celery::run(words, at);
    }
    check(words, at, Source::CommandLine { may_be_hidden })
}

/// `check-loaded FD PID check ...`: checks an app that a Python program has already loaded. That program has forked
/// (`python/celeriac/start/check.py`): its child `PID` has the app, and `FD` is the socket to that child.
pub fn run_loaded(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let source = || {
        let [fd, pid, _, ..] = &words[at + 1..] else { return None };
        let pid = Pid::from_raw(pid.parse().ok().filter(|pid| *pid > 0)?)?;
        Some(Source::Loaded(pid, inherited::socket(fd)?))
    };
    let source = source().context("this command is internal; use `celeriac check`")?;
    check(&words[at + 3..], 0, source)
}

fn check(words: &[String], at: usize, source: Source) -> Result<ExitCode, Stop> {
    let options = match Options::parse(words, at, matches!(source, Source::Loaded(..))) {
        Ok(Some(options)) => options,
        Ok(None) => return Ok(ExitCode::SUCCESS),
        Err(error) => return Ok(options::refuse(&error)),
    };
    let mut findings = Findings::default();
    let database =
        only_database(&Globals::read(&words[..at])).filter(|_| !matches!(source, Source::Loaded(..)));
    match parts::on_one_thread(|| examine(&options, source, &mut findings))? {
        Ok(()) => {}
        Err(NotLoaded::Usage(error)) => return Ok(options::refuse(&error)),
        Err(NotLoaded::OwnCommand) => return python::celery::run(words, at),
        Err(NotLoaded::Failed { reason, .. }) if let Some(url) = &database => {
            findings.about(Area::App, None).not_checked("start", reason);
            let mut about = findings.about(Area::Broker, Some(url));
            parts::on_one_thread(|| postgres::examine_alone(url, options.timeout, &mut about))?;
        }
        Err(NotLoaded::Failed { reason, advice }) => {
            findings.about(Area::App, None).error("start", reason).advise(advice);
        }
    }
    output::print(&findings, options.json)?;
    Ok(ExitCode::from(findings.exit_code(options.strict)))
}

/// The broker of a command line that names PostgreSQL and no app. It is checked even where there is no Python.
fn only_database(globals: &Globals) -> Option<String> {
    let is_postgres = |url: &String| celeriac_postgres::DESCRIPTION.serves(url);
    globals.broker.clone().filter(|url| is_postgres(url) && !globals.may_have_app() && !globals.has_config)
}

async fn examine(options: &Options, source: Source, findings: &mut Findings) -> Result<(), NotLoaded> {
    let warnings = app::collect_warnings();
    let process = AppProcess::start(options, source).await?;
    let liveness_file = health::examine_options(&options.given, findings);
    python::surroundings::adopt(&process.report);
    let worker = app::examine(&process, &options.given, findings);
    if let Some(worker) = &worker {
        if let Some(name) = &liveness_file {
            health::examine_file(name, worker, &process, findings).await;
        }
        broker::examine(worker, &process, findings).await;
        cluster_limits::examine(worker, &process, findings).await;
    }
    // Last, because the library of a store may block the process for good.
    store::examine(&process, findings).await;
    worker.iter().for_each(|worker| defaults::list(worker, &process, findings));
    for line in warnings.try_iter() {
        findings.about(Area::App, None).warning("settings", line);
    }
    Ok(())
}
