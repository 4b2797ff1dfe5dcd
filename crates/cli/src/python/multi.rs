//! `multi` starts and stops several workers in the background. The app's own Celery reads the nodes and their
//! options (`python/celeriac/start/multi.py`), so the syntax is that of its version.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use celeriac_python::host::{BOOTSTRAP, find_python, python_with_package};

use super::error::Stop;
use super::{detach, parse, system};

/// Replaces this process by `multi.py`. `at` is the position of the command in the words.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let globals = parse::parse(&words[..at]).map_err(Stop::Usage)?;
    let arguments = arguments(&words[..at], &words[at + 1..]);
    let named = arguments.iter().rev().find_map(|word| word.strip_prefix("--executable="));
    system::check()?;
    let python = find_python(named.or(globals.text("executable")).map(Path::new))?;
    let celeriac = env::current_exe().context("cannot find this program")?;
    let mut command = python_with_package(&python, BOOTSTRAP).context("cannot prepare the interpreter")?;
    command.arg("start.multi").arg(celeriac).args(&arguments);
    // A task of a detached worker may start other workers.
    command.env_remove(detach::MARK);
    Err(anyhow!("cannot run {}: {}", python.display(), command.exec()).into())
}

/// Moves the global options behind the other ones, before a `--`. Long options are joined with their values,
/// which `multi` would take for node names.
fn arguments(globals: &[String], rest: &[String]) -> Vec<String> {
    let (own, settings) = rest.split_at(rest.iter().position(|word| word == "--").unwrap_or(rest.len()));
    let mut arguments = own.to_vec();
    let mut globals = globals.iter().peekable();
    while let Some(word) = globals.next() {
        let value = globals.next_if(|next| word.starts_with("--") && !next.starts_with('-'));
        arguments.push(value.map_or_else(|| word.clone(), |value| format!("{word}={value}")));
    }
    for word in &mut arguments {
        if let Some(python) = word.strip_prefix("--python=") {
            *word = format!("--executable={python}");
        }
    }
    arguments.extend_from_slice(settings);
    arguments
}
