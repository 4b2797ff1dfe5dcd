//! The command line of Python Celery apps. `worker` is celeriac's; the app's own Celery runs every other
//! command.
//!
//! | file | purpose |
//! |---|---|
//! | `parse`, `options` | read the command line, print `--help` |
//! | `worker`, `start_message` | start the messenger, and become the app's main process |
//! | `run` | lets another command start the worker |
//! | `messenger` | the process that talks to the broker |
//! | `detach`, `init` | background, process 1 of a container |
//! | `multi` | starts and stops several workers |
//! | `celery`, `broker` | every other command |

mod broker;
mod celery;
mod detach;
mod error;
mod init;
mod messenger;
mod multi;
mod options;
mod parse;
pub mod run;
mod start_message;
mod worker;

use std::env;
use std::process::ExitCode;

use error::Stop;
#[cfg(test)]
pub use options::usage;

/// Celery's commands that work without an app.
const CELERYS: [&str; 8] = ["amqp", "beat", "graph", "logtool", "migrate", "report", "shell", "upgrade"];

/// Runs a command line, without the program's name. Returns `None` if it is not for a Python app.
pub fn run(words: &[String]) -> Option<ExitCode> {
    let (at, command) = parse::command(words)?;
    let done = match command {
        "worker" => worker::run(words),
        "messenger" if at == 0 => messenger::run(&words[1..]),
        "multi" => multi::run(words, at),
        "demo" | "demo-worker" | "demo-python" | "help" | "redis" | "run" => return None,
        other if has_app(&words[..at]) || CELERYS.contains(&other) => celery::run(words, at),
        _ => return None,
    };
    Some(done.unwrap_or_else(|stop| stop.report()))
}

/// The URL of the app's broker, for a command with an app and without a broker. `None` without an app.
pub fn broker(words: &[String]) -> Option<Result<String, Stop>> {
    let (at, _) = parse::command(words)?;
    has_app(&words[..at]).then(|| broker::of(&words[..at]))
}

/// Whether words with an app and without a command ask for the version. `None` for all other words.
pub fn without_command(words: &[String]) -> Option<bool> {
    if parse::command(words).is_some() {
        return None;
    }
    let given = parse::parse(words).ok()?;
    given.app.get("app").map(|_| given.flag("version"))
}

/// The words from the command on.
pub fn from_command(words: &[String]) -> &[String] {
    parse::command(words).map_or(&[], |(at, _)| &words[at..])
}

fn has_app(globals: &[String]) -> bool {
    let named = parse::parse(globals).is_ok_and(|given| given.app.get("app").is_some());
    named || ["CELERY_APP", "APP"].iter().any(|name| env::var_os(name).is_some_and(|value| !value.is_empty()))
}
