//! The command line: that of `worker`, and three options of its own.

use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use crate::python::Globals;
use crate::python::parse::{Given, parse_worker};

/// The longest `--timeout`, in seconds.
const LONGEST: f64 = 3600.0;

const MORE: &str = "\
It takes all options of the worker too, such as -Q and -P: see `celeriac worker --help`.

Exit codes: 0: ready; 1: the worker would not start or not work; 2: invalid command line; 3: warnings, with --strict.";

/// Report whether the worker would work with an app, its broker and its result store; consumes no task.
#[derive(Parser)]
#[command(name = "check", bin_name = "celeriac check", after_help = MORE, args_override_self = true)]
#[command(override_usage = "celeriac -A APP check [OPTIONS] [WORKER OPTIONS] [SETTING=VALUE]...")]
struct Own {
    /// Print the findings as JSON, in one line.
    #[arg(long)]
    json: bool,
    /// Exit with 3 if there are warnings.
    #[arg(long)]
    strict: bool,
    /// How long a server may take for each answer.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    timeout: Duration,
}

pub struct Options {
    pub json: bool,
    pub strict: bool,
    pub timeout: Duration,
    /// The command line of the worker that is checked. Apps look for the word `worker` in theirs.
    pub words: Vec<String>,
    pub given: Given,
}

impl Options {
    /// Divides the words between `check`, which is at `at`, and the worker. Returns `None` after printing the version.
    /// `is_loaded` says that a program has already loaded the app, so that the words need not name it.
    pub fn parse(words: &[String], at: usize, is_loaded: bool) -> Result<Option<Self>, String> {
        let (mut own, mut worker) = (vec!["check"], words[..at].to_vec());
        worker.push("worker".to_owned());
        let mut rest = words[at + 1..].iter().map(String::as_str);
        while let Some(word) = rest.next() {
            match word.split('=').next() {
                _ if word == "--timeout" => own.extend(std::iter::once(word).chain(rest.next())),
                Some("--json" | "--strict" | "--timeout" | "-h") => own.push(word),
                _ => worker.push(word.to_owned()),
            }
        }
        let given = parse_worker(&worker)?;
        if given.flag("version") {
            println!("celeriac {}", crate::version::VERSION);
            return Ok(None);
        }
        own.extend(given.flag("help").then_some("--help"));
        let Own { json, strict, timeout } = Own::try_parse_from(own).unwrap_or_else(|error| error.exit());
        let globals = Globals::read(&words[..at]);
        let is_configured =
            ["app", "config", "loader", "broker"].iter().any(|key| given.app.get(key).is_some());
        if !(is_loaded || is_configured || globals.has_config || globals.may_have_app()) {
            return Err("There is no app to check. Name it with -A.".to_owned());
        }
        Ok(Some(Options { json, strict, timeout, words: worker, given }))
    }
}

/// The command, for the manual.
pub fn command() -> clap::Command {
    Own::command()
}

/// Prints what is wrong with a command line, and returns its exit code.
pub fn refuse(reason: &str) -> ExitCode {
    let _ = command().error(ErrorKind::InvalidValue, super::findings::without_passwords(reason)).print();
    ExitCode::from(2)
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| *seconds > 0.0 && *seconds <= LONGEST);
    seconds
        .map(Duration::from_secs_f64)
        .ok_or_else(|| format!("expected a number above 0 and up to {LONGEST}"))
}
