//! `run COMMAND`: runs any command so that celeriac takes the place of the Celery workers and schedulers that it starts.

pub mod watcher;

use std::env;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};
use celeriac_python::host::package_file;

use super::{init, system};

/// Replaces this process by the command. Its interpreters find `python/celeriac/start/sitecustomize.py` first in their path.
pub fn run(words: &[OsString]) -> Result<ExitCode> {
    let (program, arguments) =
        words.split_first().context("the command is missing; use `celeriac run COMMAND`")?;
    system::check()?;
    if let Some(code) = init::run()? {
        return Ok(code);
    }
    let package =
        package_file().context("cannot write the Python package; set TMPDIR to a writable folder")?;
    let mut path = env::join_paths([&package, &package.join("fallback")])
        .context("PYTHONPATH cannot name the Python package; set TMPDIR to another folder")?;
    if let Some(others) = env::var_os("PYTHONPATH").filter(|others| !others.is_empty()) {
        path.extend([OsString::from(":"), others]);
    }
    let own = env::current_exe().context("cannot find this program")?;
    watcher::start(&own, &package);
    let error =
        Command::new(program).args(arguments).env("PYTHONPATH", path).env("CELERIAC_PROGRAM", own).exec();
    eprintln!("celeriac: cannot run {}: {error}", program.display());
    // The exit codes of a shell.
    Ok(ExitCode::from(if error.kind() == ErrorKind::NotFound { 127 } else { 126 }))
}
