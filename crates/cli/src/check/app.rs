//! Finds the errors and warnings that the worker would report at its start. It repeats those steps of
//! `python/messenger/worker.rs` that open no connection and no file.

use std::sync::mpsc;

use celeriac::cli::parts::{self, Level, Lines};
use celeriac_protocol::{Value, from_value};
use celeriac_python::report::Report;
use celeriac_worker::Settings;
use serde::Deserialize;

use super::findings::{About, Area, Findings, Status};
use super::process::AppProcess;
use crate::python::messenger::pool_settings;
use crate::python::messenger::priorities;
use crate::python::messenger::setup::{Setup, control_url, limit_store, notes, producer};
use crate::python::parse::Given;
use crate::python::{Stop, failover};

/// The versions of Celery that are tested: from the first one, and below the second.
const TESTED: [[u32; 3]; 2] = [[5, 3, 6], [5, 8, 0]];
const MAX_WARNINGS: usize = 100;
/// The most tasks that a finding names.
const MAX_NAMES: usize = 5;

/// The worker that would start.
pub struct Worker {
    pub report: Report,
    pub settings: Settings,
    pub facts: Facts,
    pub control_url: Option<String>,
}

/// The parts of the main process's report that [`Report`] does not show.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Facts {
    pub main: MainFacts,
    pub has_beat: bool,
    /// The signals whose receivers `python/celeriac/check/main.py` has left out.
    skipped_signals: Vec<String>,
    /// `worker` and `consumer` if these blueprints have bootsteps, and `info` if something adds to `inspect stats`.
    steps: Vec<String>,
    /// The subject, message and advice of each error that `python/celeriac/check/prerequisites.py` has found.
    problems: Vec<(String, String, String)>,
    /// The names of the tasks that only celeriac awaits.
    coroutines: Vec<String>,
    /// The `async def` tasks that have a synchronous `__call__`, and do not say by the option `awaited_by` who awaits.
    undeclared: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct MainFacts {
    /// Set if only Python has the serializer of events.
    pub event_content_type: Option<String>,
    /// Whether the app has replaced kombu's JSON decoder.
    pub replaces_json: bool,
}

/// Receives the warnings that are logged from now on, such as those about a broker's options.
pub fn collect_warnings() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::sync_channel(MAX_WARNINGS);
    let keep = move |event: &tracing::Event<'_>| drop(sender.try_send(parts::text(event)));
    let _ = tracing::subscriber::set_global_default(Lines::new(Level::Warning, keep));
    lines
}

/// Returns the worker, unless its settings are invalid.
pub fn examine(process: &AppProcess, given: &Given, findings: &mut Findings) -> Option<Worker> {
    let report = Report::read(&process.report);
    findings.versions.extend(report.iter().flat_map(|report| report.versions.clone()));
    let mut about = findings.about(Area::App, None);
    let worker = report.map_err(|error| error.to_string()).and_then(|mut report| {
        let facts = from_value(process.report.clone()).map_err(|error| error.to_string())?;
        describe(&report, &facts, &mut about);
        report_unsupported(std::mem::take(&mut report.unsupported), given, &mut about);
        for note in notes(&report) {
            about.warning("settings", note);
        }
        set_up(report, facts, given, process)
    });
    if let Err(error) = &worker {
        about.error("settings", error).advise("The worker ends with this error. Correct the setting.");
        findings.about(Area::Broker, None).not_checked("connection", "the settings are invalid");
    }
    worker.ok()
}

fn describe(report: &Report, facts: &Facts, about: &mut About<'_>) {
    let version = |name| report.versions.get(name).map_or("unknown", String::as_str);
    let (celery, python, pool) = (version("celery"), version("python"), &report.worker.pool);
    let tasks = report.tasks.keys().filter(|name| !name.starts_with("celery.")).count();
    let tasks = if tasks == 1 { "1 task".to_owned() } else { format!("{tasks} tasks") };
    about.ok("start", format!("{tasks}, pool {pool}, Celery {celery}, Python {python}"));
    let numbers =
        celery.split(|letter: char| !letter.is_ascii_digit()).map_while(|number| number.parse().ok());
    if !(&TESTED[0][..]..&TESTED[1][..]).contains(&numbers.collect::<Vec<u32>>().as_slice()) {
        let advice = format!("Install a version that fits celeriac {}.", crate::version::VERSION);
        about.warning("version", format!("celeriac is not tested with Celery {celery}")).advise(advice);
    }
    for (subject, message, advice) in &facts.problems {
        about.error(subject, message).advise(advice);
    }
    coroutines(&facts.coroutines, pool, about);
    if let Some(names) = first_names(&facts.undeclared) {
        let message = format!("whether their __call__ returns the coroutine unawaited: {names}");
        about
            .add(Status::NotChecked, "coroutines", message)
            .advise("Give them the option awaited_by=\"worker\", or \"app\" if that __call__ runs it.");
    }
    if !facts.skipped_signals.is_empty() {
        let signals = facts.skipped_signals.join(" and ");
        about.not_checked(
            "signals",
            format!("receivers of {signals} did not run; they may change settings or fast paths"),
        );
    }
    if facts.steps.iter().any(|part| part != "info") {
        about.not_checked(
            "bootsteps",
            "they were created but not started; the worker may refuse what start() uses",
        );
    }
}

/// Lists what cannot be checked about `async def` tasks. These are no warnings, so that `--strict` passes.
fn coroutines(tasks: &[String], pool: &str, about: &mut About<'_>) {
    let Some(names) = first_names(tasks) else { return };
    let message = format!("whether each Celery worker imports celeriac for these async def tasks: {names}");
    about
        .add(Status::NotChecked, "coroutines", message)
        .advise("Import celeriac in the app, or Celery reports them as successes without running them.");
    if ["gevent", "eventlet"].contains(&pool) {
        let message = format!("whether they reach this worker; the pool {pool} cannot run them");
        about
            .add(Status::NotChecked, "coroutines", message)
            .advise("Send them to a worker with another pool.");
    }
}

fn first_names(tasks: &[String]) -> Option<String> {
    match tasks.len() {
        0 => None,
        1..=MAX_NAMES => Some(tasks.join(", ")),
        count => Some(format!("{} and {} more", tasks[..MAX_NAMES].join(", "), count - MAX_NAMES)),
    }
}

fn report_unsupported(unsupported: Vec<String>, given: &Given, about: &mut About<'_>) {
    for what in unsupported {
        if given.flag("ignore_unsupported") {
            about.warning("unsupported", what).advise("--ignore-unsupported leaves it out.");
        } else {
            about
                .error("unsupported", what)
                .advise("Remove it, or start the worker with --ignore-unsupported.");
        }
    }
}

fn set_up(report: Report, facts: Facts, given: &Given, process: &AppProcess) -> Result<Worker, String> {
    let control_url = control_url(&report);
    let reason = |stop: Stop| match stop {
        Stop::Usage(error) => error,
        Stop::Parts(error) => error.to_string(),
        Stop::Other(error) => format!("{error:#}"),
        Stop::Reported(code) => format!("exit code {code}"),
    };
    let settings = Setup::new(given, &report).map_err(reason)?;
    if !report.uses_celery_pool() {
        pool_settings(&report).map_err(reason)?;
    }
    let validate = || {
        if let Some(mask) = given.app.get("umask").and_then(Value::as_str) {
            parts::umask(mask).map_err(|error| anyhow::anyhow!("--umask: {error}"))?;
        }
        limit_store(&report)?;
        let broker = failover::transport(&report.read, &process.credentials())?;
        priorities::check(&report, &settings.settings, &*broker)?;
        producer(&report, &process.credentials())
    };
    validate().map_err(|error| format!("{error:#}"))?;
    Ok(Worker { settings: settings.settings, report, facts, control_url })
}
