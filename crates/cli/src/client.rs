//! Runs Celery's commands that need no app, and at most a broker.

use std::ffi::OsString;
use std::process::ExitCode;

use celeriac::App;
use celeriac::cli::options::{GROUPS, Takes};

/// The commands and their descriptions in `--help`.
pub const COMMANDS: [(&str, &str); 10] = [
    ("status", "Show the workers that are online"),
    ("inspect", "Ask workers for information"),
    ("control", "Control workers"),
    ("events", "Show events as they happen"),
    ("list", "Get information from the broker"),
    ("call", "Call a task by name and print its id"),
    ("result", "Wait for a task and print its result"),
    ("purge", "Erase all messages from task queues"),
    ("probe", "Check the health of a worker; needs no app and no broker"),
    ("graph", "Print a graph of a worker's steps, for dot; needs no broker"),
];

/// Runs one of these commands. Returns `None` if the first word that is not an option is another one.
pub fn run(args: &[OsString]) -> Option<ExitCode> {
    let mut options = Vec::new();
    let mut words = args.iter().skip(1).map(|word| word.to_string_lossy());
    let command = loop {
        let word = words.next()?;
        if !word.starts_with('-') {
            break word;
        }
        if takes_next(&word) {
            words.next();
        }
        options.push(word);
    };
    // Celery itself prints the graph of the running workers.
    let is_celerys_graph = command == "graph" && words.next().is_some_and(|graph| graph == "workers");
    if is_celerys_graph || !COMMANDS.iter().any(|(name, _)| *name == command) {
        return None;
    }
    let given = |short: &str, long: &str| {
        options.iter().any(|option| option.starts_with(short) || option.starts_with(long))
    };
    let broker = given("-b", "--broker") || std::env::var_os("CELERY_BROKER_URL").is_some();
    let app = given("-A", "--app") || std::env::var_os("CELERY_APP").is_some_and(|name| !name.is_empty());
    // SQS cannot broadcast, and the names of its queues depend on the app's options.
    let broker = broker && !is_sqs(args);
    if app && !broker && !matches!(&*command, "graph" | "probe") {
        // Only the app knows its broker, so its own Celery runs the command.
        return None;
    }
    Some(match App::builder("celeriac").build() {
        Ok(app) => celeriac::cli::run(app, args),
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::FAILURE
        }
    })
}

/// Whether the command line or the environment names SQS as the broker.
fn is_sqs(args: &[OsString]) -> bool {
    let variable = std::env::var_os("CELERY_BROKER_URL");
    args.iter()
        .chain(&variable)
        .filter_map(|word| word.to_str())
        .any(|word| word.trim_start_matches("--broker=").trim_start_matches("-b").starts_with("sqs://"))
}

/// Whether a word is an option before the command that takes the next word as its value.
fn takes_next(word: &str) -> bool {
    let options = GROUPS.iter().filter(|group| group.global).flat_map(|group| group.options);
    options.filter(|option| option.takes != Takes::Flag).any(|option| {
        let is_short = option.short.is_some_and(|letter| word == format!("-{letter}"));
        is_short || word.strip_prefix("--") == Some(option.long)
    })
}
