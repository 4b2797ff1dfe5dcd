//! Runs commands by the app's own Celery (`python/celeriac/start/celerys.py`).

use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use celeriac_python::host::{find_python, python_as_celery};

use super::error::Stop;
use super::parse;

/// Replaces this process by the command `celery` with the same words. `at` is the position of the command.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    exec(words, at, Path::new(""))
}

/// The same, but Python runs `celeriac without-app` if it lacks Celery or the app, or if Celery refuses the words.
pub fn try_run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    exec(words, at, &env::current_exe().context("cannot find this program")?)
}

/// `fallback` is the program that Python runs if it cannot run Celery. An empty path means none.
fn exec(words: &[String], at: usize, fallback: &Path) -> Result<ExitCode, Stop> {
    let (globals, rest) = words.split_at(at);
    let given = parse::parse(globals).map_err(Stop::Usage)?;
    let python = find_python(given.text("executable").map(Path::new))?;
    let words: Vec<_> = without_interpreter(globals).into_iter().chain(rest).collect();
    let own = env::current_exe().unwrap_or_default();
    let command =
        python_as_celery(&python, &["start.celerys".as_ref(), own.as_ref(), fallback.as_ref()], &words);
    let error = command.map_or_else(|error| error, |mut command| command.exec());
    Err(anyhow!("cannot run {}: {error}", python.display()).into())
}

/// The global options without the one for the interpreter, which Celery does not have.
fn without_interpreter(globals: &[String]) -> Vec<&String> {
    let mut words = globals.iter();
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        match word.split_once('=') {
            Some(("--python" | "--executable", _)) => {}
            // Its value is the next word.
            None if word == "--python" || word == "--executable" => drop(words.next()),
            _ => kept.push(word),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_for_the_interpreter_is_removed() {
        for line in ["--python p -A x", "--python=p -A x", "-A x --executable p"] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(without_interpreter(&words), ["-A", "x"], "{line}");
        }
    }
}
