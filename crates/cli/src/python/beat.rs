//! `beat` and `schedule` for a Python app, and their messenger.
//!
//! Celery's own command runs in this process, with the service of `python/celeriac/beat`. That starts
//! `celeriac beat-messenger FD` as its child; so does the process of `worker -B`.

mod messenger;
pub mod metrics;

use std::env;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use celeriac::cli::parts::ScheduleOptions;
use celeriac_protocol::codec::{self, Serializer};
use celeriac_python::host::{find_python, python_as_celery};
use clap::Parser;

pub use self::messenger::run as run_messenger;
use super::error::Stop;
use super::parse::parse;
use super::start_message::start_message;
use super::{celery, plugin, system};

/// Replaces this process by Python, which loads the app and runs the command at `at`. That is `beat`, or a command such
/// as `schedule`, `monitor` or `export-config`.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let given = parse(&words[..at]).map_err(Stop::Usage)?;
    if given.flag("help") || given.flag("version") {
        return celery::run(words, at);
    }
    // `user` has the options that celeriac does not know.
    if let Some(unknown) = given.user.first() {
        return Err(Stop::Usage(format!("No such option: {unknown}")));
    }
    system::check()?;
    let python = find_python(given.text("executable").map(Path::new))?;
    let mut options = start_message(&given, words);
    options.insert("workdir", given.text("workdir"));
    let options = codec::encode(&options.into(), Serializer::Json, None).context("the options")?;
    let options = String::from_utf8_lossy(&options.data);
    let own = env::current_exe().context("cannot find this program")?;
    let mut entry = vec![OsStr::new("start.beat"), own.as_os_str(), OsStr::new(&*options)];
    entry.extend(words[at..].iter().map(OsStr::new));
    let error = python_as_celery(&python, &entry, words).context("cannot prepare the interpreter")?.exec();
    Err(anyhow!("cannot run {}: {error}", python.display()).into())
}

/// Runs `schedule` with the broker and the name of the app.
pub fn schedule(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    // Help and mistakes need no app.
    let line = ["celeriac schedule"].into_iter().chain(words[at + 1..].iter().map(String::as_str));
    match ScheduleOptions::try_parse_from(line) {
        Ok(_) => run(words, at),
        Err(error) => plugin::run_or_exit(words, at, &error),
    }
}
