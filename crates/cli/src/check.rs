//! `check`: reports whether the worker of a Python app would work, without starting it (`docs/guides/check.md`).
//!
//! | file | purpose |
//! |---|---|
//! | `options`, `plugin` | read the command line; find an app's own command of this name |
//! | `process`, `*.py` | the process that has loaded the app, and what only it can examine |
//! | `app` | what the worker's start says about the app |
//! | `uses` | what the worker would do on a broker |
//! | `broker`, `tls`, `rights`, `rabbitmq` | whether the brokers allow that |
//! | `store` | the result store and the fast paths |
//! | `findings`, `output` | the result, as text or as JSON |

mod app;
mod broker;
mod findings;
pub mod options;
mod output;
mod plugin;
mod process;
mod rabbitmq;
mod rights;
mod store;
mod tls;
mod uses;

use std::process::ExitCode;

use celeriac::cli::parts;

use self::findings::{Area, Findings};
use self::options::Options;
use self::process::{AppProcess, NotLoaded};
use crate::python::{self, Stop};

/// The name that an app's own command `check` does not hide.
pub const OTHER_NAME: &str = "check-worker";

/// Runs a command line, whose command is at this position.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let may_be_hidden = words[at] != OTHER_NAME;
    if may_be_hidden && plugin::is_installed(&words[..at]) {
        return python::celery::run(words, at);
    }
    let options = match Options::parse(words, at) {
        Ok(Some(options)) => options,
        Ok(None) => return Ok(ExitCode::SUCCESS),
        Err(error) => return Ok(options::refuse(&error)),
    };
    let mut findings = Findings::default();
    match parts::on_one_thread(|| examine(&options, may_be_hidden, &mut findings))? {
        Ok(()) => {}
        Err(NotLoaded::Usage(error)) => return Ok(options::refuse(&error)),
        Err(NotLoaded::OwnCommand) => return python::celery::run(words, at),
        Err(NotLoaded::Failed { reason, advice }) => {
            findings.about(Area::App, None).error("start", reason).advise(advice);
        }
    }
    output::print(&findings, options.json)?;
    Ok(ExitCode::from(findings.exit_code(options.strict)))
}

async fn examine(options: &Options, may_be_hidden: bool, findings: &mut Findings) -> Result<(), NotLoaded> {
    let warnings = app::collect_warnings();
    let process = AppProcess::start(options, may_be_hidden).await?;
    if let Some(worker) = app::examine(&process, &options.given, findings) {
        broker::examine(&worker, &process, findings).await;
    }
    // Last, because the library of a store may block the process for good.
    store::examine(&process, findings).await;
    for line in warnings.try_iter() {
        findings.about(Area::App, None).warning("settings", line);
    }
    Ok(())
}
