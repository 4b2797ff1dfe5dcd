//! The table of commands, and who runs each. `--help` and `docs/reference/command-line.md` are made from it.

use std::ffi::OsString;
use std::process::ExitCode;

use celeriac::App;
use celeriac_broker::StandardFeature;

use self::Runner::{AppOrBroker, BrokerOrCelery, CeleryOrBroker, Local, Own, Python};
use crate::python::{self, Stop};
use crate::{check, monitor};

/// Runs a command line, whose command is at this position.
type Run = fn(&[String], usize) -> Result<ExitCode, Stop>;

/// Who runs a command.
#[derive(Clone, Copy)]
enum Runner {
    /// This function, which may load a Python app.
    Python(Run),
    /// `celeriac::cli` if the command line names a broker or no app, else the app's own Celery.
    BrokerOrCelery,
    /// The app's own Celery, which knows its routes, queues and serializers. `celeriac::cli` if the command line names no
    /// app, or an SQLite broker, which Celery does not have.
    CeleryOrBroker,
    /// This function if the command line names an app, else `celeriac::cli`.
    AppOrBroker(Run),
    /// `celeriac::cli`, without an app and without a broker.
    Local,
    /// clap, in `main.rs`.
    Own,
}

const CELERY: Runner = Python(python::celery::run);

/// The name of each command, its runner, and its line in `--help` unless clap has it or it is not shown. With an app,
/// its own Celery runs any other command.
#[rustfmt::skip]
const COMMANDS: &[(&str, Runner, &str)] = &[
    ("worker", Python(python::worker::run), "Run the tasks of a Python Celery app"),
    ("check", Python(check::run), "Report whether the worker would work with an app; consumes no task"),
    ("beat", Python(python::beat::run), "Send the periodic tasks of an app; any number of instances may run"),
    ("multi", Python(python::multi::run), "Start and stop several workers in the background"),
    ("schedule", AppOrBroker(python::beat::schedule), "List, pause, resume or run periodic tasks"),
    ("monitor", Python(monitor::run), "Show the cluster in a browser, and retry failed tasks"),
    ("failed", Python(monitor::run), "List, show, retry or delete the failed tasks that workers keep"),
    ("status", BrokerOrCelery, "Show the workers that are online"),
    ("inspect", BrokerOrCelery, "Ask workers for information"),
    ("control", BrokerOrCelery, "Control workers"),
    ("events", BrokerOrCelery, "Show events as they happen"),
    ("list", BrokerOrCelery, "Get information from the broker"),
    ("call", CeleryOrBroker, "Call a task by name and print its id"),
    ("result", BrokerOrCelery, "Wait for a task and print its result"),
    ("purge", CeleryOrBroker, "Erase all messages from task queues"),
    ("probe", Local, "Check the health of a worker or a scheduler; needs no app and no broker"),
    ("graph", Local, "Print a graph of a worker's steps, for dot; needs no broker"),
    ("run", Own, ""), ("demo", Own, ""), ("redis", Own, ""), ("help", Own, ""),
    ("demo-worker", Own, ""), ("demo-python", Own, ""),
    (check::OTHER_NAME, Python(check::run), ""),
    ("messenger", Python(python::messenger::run), ""),
    ("beat-messenger", Python(python::beat::run_messenger), ""),
    ("monitor-messenger", Python(monitor::messenger::run), ""),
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
    let globals = python::Globals::read(&words[..at]);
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
        BrokerOrCelery if globals.has_app && !globals.broker.as_deref().is_some_and(needs_no_app) => {
            python::celery::run
        }
        CeleryOrBroker
            if globals.has_app && !globals.broker.is_some_and(|url| url.starts_with("sqlite:")) =>
        {
            python::celery::run
        }
        AppOrBroker(_) | BrokerOrCelery | CeleryOrBroker | Local => return Some(without_app(args)),
    };
    Some(run(words, at).unwrap_or_else(Stop::report))
}

/// Without broadcasts, remote control needs the app's second broker. The names of the queues depend on its options too.
fn needs_no_app(url: &str) -> bool {
    celeriac::connect::transport(url).is_ok_and(|broker| broker.supports(StandardFeature::Broadcast))
}

fn without_app(args: &[OsString]) -> ExitCode {
    match App::builder("celeriac").build() {
        Ok(app) => celeriac::cli::run(app, args),
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}
