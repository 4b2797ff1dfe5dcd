//! `export-config`. Python loads the app (`python/celeriac/client/export.py`), and starts `celeriac export-messenger FD`,
//! which writes the file.

mod check;
mod settings;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result};
use celeriac::Route;
use celeriac::exported::{Exported, Secrets};
use celeriac_protocol::{Map, Value, from_value};
use celeriac_python::client::{AppLink, MonitorStart};
use celeriac_worker::{Registry, Router};
use clap::Parser;
use serde::Deserialize;

use crate::python::{self, Stop, link};

/// Write what a Rust program needs of the app's settings: broker, queues, routes, serializers and result store.
///
/// The program loads the file by --config, CELERIAC_CONFIG or `AppBuilder::config_file`. The file contains no passwords: it
/// names the variables that must have them.
#[derive(Debug, Parser)]
#[command(name = "export-config", bin_name = "celeriac -A APP export-config")]
pub struct Options {
    /// The file to write; - for standard output.
    #[arg(short, long, value_name = "FILE", default_value = "celeriac.json")]
    output: PathBuf,
    /// Write nothing. Fail if the file differs from the app, or if a Rust program cannot work with it.
    #[arg(long)]
    check: bool,
}

/// The field `export` of Python's first message. The rest of that message is what a monitor gets, a [`MonitorStart`].
#[derive(Deserialize)]
struct Facts {
    settings: Map,
    /// The connection and the result URL for a placeholder host. They show which options the settings add to any URL.
    any_connection: Value,
    any_result_url: String,
    routes: Vec<Value>,
    tasks: BTreeMap<String, String>,
    /// The options of each Python task as JSON, for a Rust task that takes over its name.
    twins: BTreeMap<String, String>,
    /// The setting exactly as the app's workers have it. Recovery compares it to tell that workers share a store.
    result_backend: Value,
    /// A line for each setting that a Rust program cannot have, with the reason.
    not_exported: Vec<String>,
}

/// Runs a command line, whose command is at this position.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    // Help and mistakes need no app.
    if let Err(error) = Options::try_parse_from(&words[at..]) {
        return python::plugin::run_or_exit(words, at, &error);
    }
    let globals = python::Globals::read(&words[..at]);
    if !globals.has_app && !globals.has_config {
        return Err(Stop::Usage("export-config needs an app: celeriac -A proj export-config".to_owned()));
    }
    python::beat::run(words, at) // not only for `beat`: Python replaces this process, and loads the app
}

pub fn run_messenger(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    link::run(words.get(at + 1), "export-config", serve)
}

async fn serve(link: Arc<AppLink>, start: Value) {
    let code = export(&start).map_or_else(|error| Stop::from(error).print(), |()| 0);
    link.finish("exit", i64::from(code).into()).await;
}

/// Builds the file's content from Python's first message, and writes it or compares it with the existing file.
fn export(start: &Value) -> Result<()> {
    let app = MonitorStart::read(start)?;
    let mut start = start.as_map().cloned().unwrap_or_default();
    let facts: Facts = from_value(start.remove("export").unwrap_or(Value::Null))?;
    let mut conf = facts.settings;
    let Options { output, check } = Options::try_parse_from(&app.words)?;
    // Reading the message again with the placeholder's connection turns that into a URL.
    start.insert("connection", facts.any_connection);
    let any_broker_url = MonitorStart::read(&start.into())?.broker.url;

    // A broadcast queue has a random name, and belongs to one worker.
    let queues = app.producer.queues.known.into_iter().filter(|queue| !queue.name().starts_with("bcast."));
    let (mut exported, mut secrets) = (Exported::new(queues), Secrets::default());
    exported.tasks = facts.tasks;
    exported.not_exported = [facts.not_exported, app.broker.unsupported.clone()].concat();
    let urls = app.broker.urls().collect::<Vec<_>>().join(";");
    conf.insert("broker_url", urls);
    exported.settings = settings::changed(&conf, &mut secrets, &mut exported.not_exported);
    exported.url_options = settings::url_options([&any_broker_url, &facts.any_result_url], &mut secrets);
    exported.task_options = facts.twins;
    // Rust and Python workers share a recovery log only if it is in plain JSON, since any of them may become the judge.
    let is_json = |setting| conf.get(setting).and_then(Value::as_str) == Some("json");
    if is_json("event_serializer")
        && app.settings.control.accept.allows("application/json")
        && !app.replaces_json
    {
        exported.set_app(&app.app_id, facts.result_backend.as_str().unwrap_or_default());
    } else {
        let reason =
            "the app's workers do not talk JSON, so only Rust workers end the tasks of a dead Rust worker";
        exported.not_exported.push(format!("celeriac_recovery: {reason}"));
    }
    for route in facts.routes {
        match checked(route) {
            Ok(route) => exported.routes.push(route),
            Err(reason) => exported.not_exported.push(reason),
        }
    }

    if check {
        return check::run(&output, &exported);
    }
    let json = serde_json::to_string_pretty(&exported)? + "\n";
    if output.as_os_str() == "-" {
        std::io::stdout().write_all(json.as_bytes()).context("cannot write to standard output")?;
    } else {
        std::fs::write(&output, json).with_context(|| format!("cannot write {}", output.display()))?;
        eprintln!("Wrote {}", output.display());
    }
    exported.not_exported.iter().for_each(|line| eprintln!("Not exported: {line}"));
    secrets.variables().for_each(|name| eprintln!("The program needs the variable {name}"));
    Ok(())
}

/// A route, if a Rust program accepts it.
fn checked(route: Value) -> Result<Route, String> {
    let tasks = route.as_map().and_then(|route| route.get("tasks")?.as_str()).unwrap_or_default().to_owned();
    let route: Route = from_value(route).map_err(|error| format!("task_routes: {tasks}: {error}"))?;
    Router::new(std::slice::from_ref(&route), &Registry::default()).map_err(|error| error.to_string())?;
    Ok(route)
}
