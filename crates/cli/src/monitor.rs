//! `monitor`, `failed`, `limits` and `show`. With an app, Python loads it and starts `celeriac monitor-messenger FD`, which runs the command.

mod command;
pub mod messenger;
mod python_app;

use std::process::ExitCode;

use anyhow::Context;
use celeriac::__private::variable;
use celeriac::App;
use celeriac::cli::parts;
use celeriac_broker::{BrokerUrl, Transport};
use celeriac_monitor::Client;

use self::command::Command;
#[cfg(test)]
pub use self::command::commands;
use crate::python::{self, Stop};

/// Runs a command line, whose command is at this position.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let globals = python::Globals::read(&words[..at]);
    // Help and mistakes need no app.
    let command = match Command::parse(&words[at..]) {
        Ok(command) => command,
        Err(error) if globals.may_have_app() => return python::plugin::run_or_exit(words, at, &error),
        Err(error) => error.exit(),
    };
    if globals.has_app {
        // The scheduler's entry point loads the app for these commands too.
        return python::beat::run(words, at);
    }
    let app = App::builder("celeriac").without_environment().build().map_err(parts::Error::from)?;
    let app = parts::configured(app, &words[..at])?;
    warn_of_missing_file(&**app.transport());
    let url = variable("CELERIAC_LIMITS_URL");
    let limits = celeriac::connect::limit_store(url.as_deref(), Some(&app.config().broker_url))
        .map_err(parts::Error::from)?;
    let code = parts::on_one_thread(async || {
        let interrupted = parts::interrupted().context("cannot install signal handlers")?;
        let client = Client::from(app).with_limits(limits).perhaps_without_limits(url.is_none());
        Ok::<_, Stop>(command.run(client, interrupted).await)
    })??;
    Ok(ExitCode::from(code))
}

/// Warns if an SQLite broker's file is missing: a relative path in the wrong folder would look like an idle broker.
fn warn_of_missing_file(broker: &dyn Transport) {
    if broker.quirks().is_file
        && let Ok(url) = BrokerUrl::parse(&broker.display_url())
        && let Ok(path) = std::path::absolute(&url.path)
        && !path.exists()
    {
        eprintln!("celeriac: {} does not exist, so the broker is new and empty", path.display());
    }
}
