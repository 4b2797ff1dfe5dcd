//! Commands that packages add to Celery, under a name that celeriac has too.

use std::path::Path;
use std::process::{ExitCode, Stdio};

use celeriac_python::host::{BOOTSTRAP, find_python, python_with_package};

use super::celery;
use super::error::Stop;
use super::parse::parse;

/// The exit code of `python/celeriac/start/plugin.py` if there is such a command.
const FOUND: i32 = 42;

/// Whether the app's interpreter has a plugin for the command at this position.
pub fn is_installed(words: &[String], at: usize) -> bool {
    let given = parse(&words[..at]).unwrap_or_default();
    let Ok(python) = find_python(given.text("executable").map(Path::new)) else { return false };
    let Ok(mut command) = python_with_package(&python, BOOTSTRAP) else { return false };
    command.args(["start.plugin", &words[at]]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.code() == Some(FOUND))
}

/// Passes a command line that celeriac's own command refuses to the plugin. Without a plugin, it exits with the error.
pub fn run_or_exit(words: &[String], at: usize, error: &clap::Error) -> Result<ExitCode, Stop> {
    if error.use_stderr() && is_installed(words, at) { celery::run(words, at) } else { error.exit() }
}
