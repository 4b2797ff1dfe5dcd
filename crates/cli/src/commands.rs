//! The table of commands, and who runs each. `--help` and `docs/reference/command-line.md` are made from it.

use std::ffi::OsString;
use std::process::ExitCode;

use celeriac::App;
use celeriac_broker::StandardFeature;

use self::Runner::{AppOrBroker, Client, Local, Own, Python};
use crate::python::{self, Globals, Stop};
use crate::{check, export, monitor, postgres};

/// Runs a command line, whose command is at this position.
type Run = fn(&[String], usize) -> Result<ExitCode, Stop>;

#[derive(Clone, Copy)]
enum Runner {
    /// This function, which may load a Python app.
    Python(Run),
    /// The app's own Celery, or `celeriac::cli` (the command line of Rust programs), as [`client`] chooses.
    Client,
    /// This function if the command line names an app, else `celeriac::cli`.
    AppOrBroker(Run),
    /// `celeriac::cli`, without an app and without a broker.
    Local,
    /// clap, in `main.rs`.
    Own,
}

const CELERY: Runner = Python(python::celery::run);

/// The name of each command, its runner, and its line in `--help`. That line is empty for a hidden command, and for one
/// that clap describes. With an app, its own Celery runs any other command.
#[rustfmt::skip]
const COMMANDS: &[(&str, Runner, &str)] = &[
    ("worker", Python(python::worker::run), "Run the tasks of a Python Celery app"),
    ("check", Python(check::run), "Report whether the worker would work with an app; consumes no task"),
    ("beat", Python(python::beat::run), "Send the periodic tasks of an app; instances elect one sender if the broker allows it"),
    ("multi", Python(python::multi::run), "Start and stop several workers in the background"),
    ("schedule", AppOrBroker(python::beat::schedule), "List, pause, resume or run periodic tasks"),
    ("monitor", Python(monitor::run), "Show the cluster in a browser, and retry failed tasks"),
    ("failed", Python(monitor::run), "List, show, retry or delete the failed tasks that workers keep"),
    ("limits", Python(monitor::run), "Show or return the tasks that wait for their limits"),
    ("show", Python(monitor::run), "Show what a task does, what waits, and what is slow"),
    ("export-config", Python(export::run), "Write the settings of an app to a file for Rust programs"),
    ("postgres", Python(postgres::run), "Install or check the schema in PostgreSQL, or print its SQL"),
    ("status", Client, "Show the workers that are online"),
    ("inspect", Client, "Ask workers for information"),
    ("control", Client, "Control workers"),
    ("events", Client, "Show events as they happen"),
    ("list", Client, "Get information from the broker"),
    ("call", Client, "Call a task by name and print its id"),
    ("result", Client, "Wait for a task and print its result"),
    ("purge", Client, "Erase all messages from task queues"),
    ("probe", Local, "Check the health of a worker or a scheduler; needs no app and no broker"),
    ("graph", Local, "Print a graph of a worker's steps, for dot; needs no broker"),
    ("run", Own, ""), ("demo", Own, ""), ("redis", Own, ""), ("help", Own, ""),
    ("demo-worker", Own, ""), ("demo-python", Own, ""),
    // Another name of `check`; then the commands by which celeriac's own processes start this program again.
    (check::OTHER_NAME, Python(check::run), ""),
    ("check-loaded", Python(check::run_loaded), ""),
    (python::run::watcher::COMMAND, Python(python::run::watcher::run), ""),
    ("without-app", Python(|words, at| Ok(fall_back(&words[at + 1..]))), ""),
    ("messenger", Python(python::messenger::run), ""),
    ("beat-messenger", Python(python::beat::run_messenger), ""),
    ("monitor-messenger", Python(monitor::messenger::run), ""),
    ("export-messenger", Python(export::run_messenger), ""),
    ("amqp", CELERY, ""), ("logtool", CELERY, ""), ("migrate", CELERY, ""),
    ("report", CELERY, ""), ("shell", CELERY, ""), ("upgrade", CELERY, ""),
];

/// The commands that clap does not know, with their descriptions.
pub fn described() -> impl Iterator<Item = (&'static str, &'static str)> {
    COMMANDS.iter().filter(|(.., about)| !about.is_empty()).map(|(name, _, about)| (*name, *about))
}

/// Runs a command line, unless it is clap's. `words` are its arguments as text.
pub fn run(args: &[OsString], words: &[String]) -> Option<ExitCode> {
    let (at, name) = python::command(words)?;
    let globals = Globals::read(&words[..at]);
    let runner = match COMMANDS.iter().find(|(known, ..)| *known == name) {
        // Celery itself prints the graph of the running workers.
        Some(("graph", ..)) if words.get(at + 1).is_some_and(|graph| graph == "workers") => CELERY,
        Some((_, runner, _)) => *runner,
        None if globals.may_have_app() => CELERY,
        None => Own,
    };
    let run = match runner {
        Own => return None,
        Python(run) => run,
        AppOrBroker(run) if globals.has_app => run,
        Client => match client(&globals, name) {
            Some(run) => run,
            None => return Some(without_app(args)),
        },
        AppOrBroker(_) | Local => return Some(without_app(args)),
    };
    Some(run(words, at).unwrap_or_else(Stop::report))
}

/// Chooses who runs a client's command. The app's own Celery is preferred, because only that knows its signing, key prefix,
/// routes and serializers. `None` leaves it to `celeriac::cli`: there is no app, or Celery cannot run it on SQLite.
fn client(globals: &Globals, name: &str) -> Option<Run> {
    let is_sqlite = |url: &Option<String>| url.as_ref().is_some_and(|url| url.starts_with("sqlite:"));
    if !(globals.has_app || globals.has_config)
        || is_sqlite(&globals.broker)
        || (name == "result" && is_sqlite(&globals.result_backend))
    {
        return None;
    }
    // These never fall back to the URL alone: a guessed queue or key prefix would lose the task, or purge another app.
    if matches!(name, "call" | "purge") {
        return Some(python::celery::run);
    }
    let broker = globals.broker.as_deref().and_then(|url| celeriac::connect::transport(url).ok());
    let url_may_suffice = match broker {
        None => false,
        Some(broker) if broker.quirks().is_file => return None,
        // Without broadcasts, remote control needs the app's second broker.
        Some(broker) => broker.supports(StandardFeature::Broadcast),
    };
    Some(if url_may_suffice || !globals.has_app { with_app_if_possible } else { python::celery::run })
}

/// Runs the app's Celery, or else `celeriac::cli`: an operator's machine may have neither Python nor the app.
fn with_app_if_possible(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    match python::celery::try_run(words, at) {
        Err(Stop::Other(error)) => {
            eprintln!("celeriac: continuing without the app's settings: {error}");
            Ok(fall_back(words))
        }
        outcome => outcome,
    }
}

fn fall_back(words: &[String]) -> ExitCode {
    let args: Vec<_> = std::iter::once("celeriac".into()).chain(words.iter().map(OsString::from)).collect();
    without_app(&args)
}

fn without_app(args: &[OsString]) -> ExitCode {
    match App::builder("celeriac").without_environment().build() {
        Ok(app) => celeriac::cli::run(app, args),
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}
